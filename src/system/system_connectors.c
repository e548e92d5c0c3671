/* Generates the rows of system.connectors. */
#include "modules/connectors/connector.h"
#include "system/system_internal.h"

/* Appends the row for one connector. */
static void connector_row(void *ctx, const struct kl_connector_report *report) {
    struct kl__sys *r = ctx;
    struct kl_slice name = kl_slice_str(report->connector->name), ns = kl_connector_namespace(name);
    kl__sys_copy(r, KL_T_TEXT, ns);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_from(name, ns.len + 1));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(report->connector->kind));
    kl__sys_copy(r, KL_T_TEXT, report->source);
    kl__sys_copy(r, KL_T_TEXT, report->target);
    kl__sys_text(r, kl_connector_state_name(report->state));
    kl__sys_i64(r, (int64_t)report->lag);
    kl__sys_i64(r, (int64_t)report->lag_seconds);
    kl__sys_i64(r, (int64_t)report->status.done);
    kl__sys_i64(r, (int64_t)report->status.given_up);
    kl__sys_i64(r, (int64_t)report->status.held);
    kl__sys_i64(r, (int64_t)report->status.lost);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(report->error));
    kl__sys_copy(r, KL_T_JSON, report->options);
    kl__sys_time(r, report->connector->created_us);
}

enum kl_rc kl__sys_connectors(struct kl__sys *r, struct kl_err *err) {
    KL_TRY(kl_connectors_report(r->engine->connectors, connector_row, r, err));
    return kl__sys_rc(r);
}

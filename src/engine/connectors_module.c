/* The module descriptor of connectors, which is in this layer because incoming connectors run statements. */
#include "engine/connector_session.h"
#include "modules/topics/connector_groups.h"
#include "storage/writer/module.h"

static void init(struct kl_engine *e) { kl__connectors_open(e, &kl__connector_session_ops); }

static void stop(struct kl_engine *e) { kl_connectors_stop(e->connectors); }

static void deinit(struct kl_engine *e) { kl_connectors_free(e->connectors); }

static void refresh(struct kl_engine *e) { kl_connectors_refresh(e->connectors); }

static void on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after) {
    refresh(e);
}

static enum kl_rc on_applied(struct kl_engine *e, const struct kl_map *pending, struct kl_err *err) {
    refresh(e);
    return KL_OK;
}

const struct kl__module kl__connectors_module = {
    .name = "connectors",
    .records =
        {
            {.id = KL_META_CONNECTOR, .apply = kl__connector_replicated},
            {.id = KL_META_CONNECTOR_STATUS},
        },
    .services = {&kl__connector_stop_service},
    .init = init,
    .stop_producers = stop,
    .deinit = deinit,
    .prepare = refresh,
    .applied = on_applied,
    .catalog_changed = on_catalog_change,
    .erase_users = kl__connectors_erase_users,
};

#include "catalog/cron_tables.h"

const char kl_cron_namespace[] = "cron";

bool kl_table_is_cron(const struct kl_table *t) {
    return t != NULL && t->options.flush_rows == KL_FLUSH_NEVER && kl_table_is_for_admins(t) &&
           (kl_slice_eq_str(t->qualified, "cron.job") || kl_slice_eq_str(t->qualified, "cron.job_run_details"));
}

static struct kl_table *find_table(const struct kl_cat *cat, struct kl_slice name) {
    struct kl_table *t = kl_cat_table(cat, KL_S("cron"), name);
    return kl_table_is_cron(t) ? t : NULL;
}

struct kl_table *kl_cat_cron_jobs(const struct kl_cat *cat) {
    return find_table(cat, KL_S("job"));
}

struct kl_table *kl_cat_cron_runs(const struct kl_cat *cat) {
    return find_table(cat, KL_S("job_run_details"));
}

bool kl_cat_is_cron_namespace(const struct kl_cat *cat, const char *ns) {
    return ns != NULL && strcasecmp(ns, kl_cron_namespace) == 0 && kl_cat_cron_jobs(cat) != NULL;
}

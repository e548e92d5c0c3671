#include "admin/backup/restore/migrations.h"
#include "sql/plan/restore.h"
#include "storage/scan/scan.h"

#include <stdlib.h>

#define LEDGER KL_S("dba"), KL_S("migrations")

struct search {
    int64_t after_us;
    struct kl__reverted_migrations found;
};

static enum kl_rc add_if_later(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct search *x = ctx;
    if (kl_snowflake_ms(seq) * 1000 > x->after_us) {
        x->found.first_seq = x->found.n == 0 ? seq : KL_MIN(x->found.first_seq, seq);
        x->found.n++;
    }
    return KL_OK;
}

enum kl_rc kl__restore_find_migrations(
    const struct kl__restore_run *run, struct kl__reverted_migrations *ret, struct kl_err *err) {
    struct search x = {.after_us = run->replay != NULL ? run->restore_time_us : kl_backup_info(run->backup)->taken_us};
    kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    struct kl_table *t = kl_cat_table(cat, LEDGER);
    if (t != NULL && t->type == KL_TABLE_SHARED) {
        const struct kl_scope scope = kl_table_scope(t, KL_SLICE_NONE, run->engine->user_shards);
        const struct kl__partition_at at = {.table = t, .scope = &scope};
        KL_TRY(kl__each_row(run->engine, &at, add_if_later, &x, err));
    }
    *ret = x.found;
    return KL_OK;
}

enum kl_rc kl__restore_mark_migrations(
    struct kl_engine *e, const struct kl__reverted_migrations *m, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table(kl_catalog_draft(e->options.catalog), LEDGER);
    if (m->n == 0 || t == NULL) {
        return KL_OK;
    }
    kl_autofree char *text = kl_xprintf("%s%s" KL_REVERTED_MIGRATIONS, t->comment != NULL ? t->comment : "",
        t->comment != NULL ? "\n" : "", (long long)m->first_seq, (long long)kl_snowflake_next(e->options.ids));
    const struct kl_alter comment = {.op = KL_ALTER_COMMENT, .comment = kl_slice_str(text)};
    uint32_t version;
    return kl_cat_alter_table(e->options.catalog, LEDGER, &comment, kl_clock_wall_us(), &version, err);
}

void kl__restore_report_migrations(const struct kl__restore_run *run, const struct kl__reverted_migrations *m) {
    if (m->n > 0) {
        kl__job_add_message(run->job,
            "warning: dba.migrations still lists %zu later migration(s) (run \"kalam migrate\" to resolve them)", m->n);
    }
}

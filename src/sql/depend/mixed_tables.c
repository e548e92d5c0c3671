/* The rule is that of request/groups/cross_shard.h, which enforces it. */
#include "sql/depend/mixed_tables.h"
#include "sql/bind/routine/call.h"
#include "sql/depend/function_body.h"

/* The state of one routine's examination. The tables are borrowed from the snapshot. */
struct search {
    struct kl_session session;
    struct kl_sql_ctx ctx;
    struct kl_arena arena;
    struct kl_err ignored;
    struct kl_compiler compiler;
    const struct kl_table *shared_table, *user_table;
};

static void begin_search(struct search *x, struct kl_cat *cat, const char *ns) {
    *x = (struct search){.session = {.role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM, .ns = kl_slice_str(ns)}};
    x->ctx = (struct kl_sql_ctx){.cat = cat, .session = &x->session};
    kl_arena_init(&x->arena, 0);
    x->compiler =
        (struct kl_compiler){.ctx = &x->ctx, .arena = &x->arena, .err = &x->ignored, .ns = ns, .runs_statements = true};
}

static void add_table(struct search *x, const struct kl_table *t, bool writes) {
    if (t->id >= KL_ROWS_TABLE_BASE || (!kl_table_is_stored(t) && t->type != KL_TABLE_STREAM)) {
        return;
    }
    if (!kl_table_is_shared(t)) {
        x->user_table = kl_cat_table_by_id(x->ctx.cat, t->id);
    } else if (writes) {
        x->shared_table = kl_cat_table_by_id(x->ctx.cat, t->id);
    }
}

static enum kl_rc add_plan(void *search, const struct kl_plan *p) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        add_table(search, t, kl_plan_is_dml(p) && t == p->table);
    }
    return kl_plan_is_dml(p) && p->write->query != NULL ? add_plan(search, p->write->query) : KL_OK;
}

/* Adds the tables of the compiled routine. A statement that cannot be bound in advance is skipped. */
static void add_statements(struct search *x) {
    const struct kl_routine *routine = x->compiler.routine;
    for (const struct kl_instruction *in = routine->first; in != NULL; in = in->next) {
        if (in->sql != NULL && !in->is_dynamic && !in->reads_fields) {
            (void)kl_sql__each_instruction_plan(&x->compiler, in, add_plan, x);
        }
        kl_err_clear(&x->ignored);
    }
}

/* Frees the search, and appends the clause if the routine has a forbidden pair. `subject` names the routine. */
static bool end_search(struct search *x, const char *subject, struct kl_buf *out) {
    kl_arena_deinit(&x->arena);
    if (x->shared_table == NULL || x->user_table == NULL) {
        return false;
    }
    kl_buf_printf(out, "%s%s writes SHARED table %s and accesses user table %s", out->len > 0 ? "; " : "", subject,
        x->shared_table->qualified.ptr, x->user_table->qualified.ptr);
    return true;
}

bool kl_function_mixes_tables(struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_buf *out) {
    if (strcmp(f->result, "trigger") == 0) { /* its fields depend on the table of the trigger */
        return false;
    }
    struct search x;
    struct kl_function_header header;
    begin_search(&x, cat, ns);
    if (kl_compiler__begin(&x.compiler) == KL_OK && kl_compiler__function(&x.compiler, f, &header) == KL_OK) {
        add_statements(&x);
    }
    kl_autofree char *subject = kl_xprintf("%s %s.%s", kl_function_noun(f), ns, f->name);
    return end_search(&x, subject, out);
}

bool kl_trigger_mixes_tables(
    struct kl_cat *cat, const struct kl_table *t, const struct kl_trigger *trigger, struct kl_buf *out) {
    static const enum kl_trigger_type events[] = {
        KL_TRIGGER_INSERT, KL_TRIGGER_UPDATE, KL_TRIGGER_DELETE, KL_TRIGGER_TRUNCATE};
    struct search x;
    begin_search(&x, cat, t->ns);
    add_table(&x, t, true);

    const struct kl_compiler initial = x.compiler;
    for (size_t i = 0; i < KL_LEN(events) && !trigger->is_disabled; i++) {
        x.compiler = initial;
        x.compiler.table = t;
        x.compiler.event = events[i];
        x.compiler.is_trigger = true;
        x.compiler.is_per_statement = !(trigger->type & KL_TRIGGER_ROW);
        const struct kl_function *f = kl_cat_function(cat, trigger->function, "");
        if (trigger->type & events[i] && kl_compiler__trigger(&x.compiler, trigger, f) == KL_OK) {
            add_statements(&x);
        }
    }
    kl_autofree char *subject = kl_xprintf("trigger %s on %s", trigger->name, t->qualified.ptr);
    return end_search(&x, subject, out);
}

size_t kl_list_mixing_routines(struct kl_cat *cat, struct kl_buf *out) {
    size_t n = 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (size_t k = 0; k < t->n_triggers; k++) {
            n += kl_trigger_mixes_tables(cat, t, &t->triggers[k], out);
        }
    }
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            n += kl_function_mixes_tables(cat, ns->name, &ns->functions->all[k], out);
        }
    }
    return n;
}

/* Compiles the arguments and the transition tables of a trigger. See compiler.h.
 *
 * A transition table is a hidden variable that holds an array of the table's row type. Each reference to it is replaced
 * with a subquery over unnest(). txn/dml/trigger_queue.c fills the array when the trigger fires. */
#include "sql/bind/routine/compiler.h"
#include "types/array.h"

#define OLD_ROWS ":old rows"
#define NEW_ROWS ":new rows"

/* Declares TG_NARGS and TG_ARGV. The array starts at index 0, and is NULL if there are no arguments. */
static enum kl_rc declare_arguments(struct kl_compiler *c) {
    const struct kl_array_shape shape = {.n = 1, .dims = {{.length = (int32_t)c->trigger->n_arguments}}};
    struct kl_array_builder array = {.arena = c->arena, .element = KL_T_TEXT};
    struct kl_variable variable;
    size_t index;
    KL_TRY(kl_compiler__typed(c, "tg_argv", "text[]", &variable));
    for (size_t i = 0; i < c->trigger->n_arguments; i++) {
        const struct kl_val argument = kl_val_text(kl_slice_str(c->trigger->arguments[i]));
        kl_array_add(&array, &argument);
    }
    if (c->trigger->n_arguments > 0) {
        KL_TRY(kl_array_finish(&array, &shape, &variable.initial, c->err));
    }
    KL_TRY(kl_compiler__declare(c, variable, &index));
    return kl_compiler__declare_value(c, "tg_nargs", kl_val_int(KL_T_INT, shape.dims[0].length), &index);
}

static enum kl_rc declare_rows(struct kl_compiler *c, const char *name, size_t *ret) {
    const char *type = kl_arena_printf(c->arena, "\"%s\".\"%s\"[]", c->table->ns, c->table->name);
    struct kl_variable variable;
    KL_TRY_ALLOC(type != NULL, c->err);
    KL_TRY(kl_compiler__typed(c, name, type, &variable));
    return kl_compiler__declare(c, variable, ret);
}

enum kl_rc kl_compiler__trigger_inputs(struct kl_compiler *c, const struct kl_function *f) {
    /* Every variable costs time for each row, and few functions use these two. */
    if (strcasestr(f->definition, "tg_argv") != NULL || strcasestr(f->definition, "tg_nargs") != NULL) {
        KL_TRY(declare_arguments(c));
    }
    if (c->trigger->old_table[0] != '\0') {
        KL_TRY(declare_rows(c, OLD_ROWS, &c->routine->old_table));
    }
    return c->trigger->new_table[0] != '\0' ? declare_rows(c, NEW_ROWS, &c->routine->new_table) : KL_OK;
}

/* ---- references to transition tables ---- */

struct references {
    const struct kl_table *table;
    const struct kl_trigger *trigger;
    const PgQuery__RangeVar **by_offset;
    bool is_hidden; /* a WITH query has the name of a transition table */
};

static bool is_transition_table(const struct kl_trigger *trigger, const char *name) {
    return strcmp(name, trigger->old_table) == 0 || strcmp(name, trigger->new_table) == 0;
}

static void note_table(void *ctx, ProtobufCMessage *m) {
    struct references *r = ctx;
    const PgQuery__RangeVar *table = (const PgQuery__RangeVar *)m;
    if (table->location >= 0 && kl_pg__slice(table->schemaname).len == 0 &&
        is_transition_table(r->trigger, table->relname)) {
        r->by_offset[table->location] = table;
    }
}

static void note_cte(void *ctx, ProtobufCMessage *m) {
    struct references *r = ctx;
    r->is_hidden |= is_transition_table(r->trigger, ((const PgQuery__CommonTableExpr *)m)->ctename);
}

/* Returns true if a table that follows these two tokens is only read, and a subquery could take its place. */
static bool starts_from_item(const struct kl_tok *first, const struct kl_tok *second) {
    return second->punct == ',' || second->punct == '(' || kl_slice_ieq_str(second->text, "join") ||
           kl_slice_ieq_str(second->text, "using") ||
           (kl_slice_ieq_str(second->text, "from") && !kl_slice_ieq_str(first->text, "delete"));
}

/* Appends the query of a transition table. It lists the columns, because * may be expanded before types are known. */
static void put_query(const struct kl_table *t, const char *variable, struct kl_buf *out) {
    kl_buf_puts(out, " (SELECT ");
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_printf(out, "%s\":row\".", i > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(t->cols[i].name), out);
    }
    kl_buf_printf(out, " FROM unnest(\"%s\") \":row\") ", variable);
}

/* Copies `sql` to `out`, and replaces the references. */
static enum kl_rc replace_tables(const struct references *r, const char *sql, struct kl_buf *out, struct kl_err *err) {
    struct kl_tok token, previous = {.text = KL_S("")}, earlier = previous;
    struct kl_lexer lexer;
    const char *copied = sql;
    kl_sql__scan_init(&lexer, kl_slice_str(sql));
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        const PgQuery__RangeVar *table = r->by_offset[token.text.ptr - sql];
        if (table != NULL) {
            if (r->is_hidden || !starts_from_item(&earlier, &previous)) {
                return kl_fail(
                    err, KL_E_UNSUPPORTED, "this use of transition table \"%s\" is not supported", table->relname);
            }
            kl_buf_slice(out, kl_slice(copied, (size_t)(token.text.ptr - copied)));
            put_query(r->table, strcmp(table->relname, r->trigger->old_table) == 0 ? OLD_ROWS : NEW_ROWS, out);
            copied = token.text.ptr + (table->alias != NULL ? token.text.len : 0); /* the name is the default alias */
        }
        earlier = previous;
        previous = token;
    }
    kl_buf_puts(out, copied);
    return KL_OK;
}

enum kl_rc kl_compiler__transition_tables(struct kl_compiler *c, struct kl_instruction *in) {
    if (c->trigger == NULL || !kl_trigger_has_transition(c->trigger)) {
        return KL_OK;
    }
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(in->sql, false, &tree, c->err));
    kl_autofree const PgQuery__RangeVar **by_offset = kl_xcalloc(strlen(in->sql) + 1, sizeof(*by_offset));
    struct references references = {.table = c->table, .trigger = c->trigger, .by_offset = by_offset};
    kl_pg__each(tree, &pg_query__range_var__descriptor, note_table, &references);
    kl_pg__each(tree, &pg_query__common_table_expr__descriptor, note_cte, &references);

    struct kl_buf out = {0};
    enum kl_rc rc = replace_tables(&references, in->sql, &out, c->err);
    if (rc == KL_OK) {
        in->sql = out.failed ? NULL : kl_arena_dup(c->arena, kl_buf_view(&out)).ptr;
        rc = in->sql != NULL ? KL_OK : kl_fail_memory(c->err);
    }
    kl_buf_deinit(&out);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

/* Queues the events of AFTER triggers. See trigger_queue.h. */
#include "txn/dml/trigger_queue.h"
#include "sql/bind/routine/routine.h"
#include "sql/exec/trigger_session.h"
#include "txn/dml/trigger_limit.h"
#include "types/array.h"
#include "types/composite.h"

#define QUEUE_BYTES ((size_t)512 << 20)

static_assert(KL_TRIGGERS_MAX <= 64, "an event has one bit per trigger");

struct kl__transition_table {
    struct kl__transition_table *next;
    const struct kl_variable *variable; /* identifies the trigger, and whether the rows are old or new */
    struct kl_val rows;
};

void kl__trigger_queue_init(struct kl__trigger_queue *queue, struct kl_charge *charge) {
    *queue = (struct kl__trigger_queue){0};
    kl_arena_init(&queue->arena, QUEUE_BYTES);
    queue->arena.charge = charge;
}

void kl__trigger_queue_clear(struct kl__trigger_queue *queue) {
    kl_arena_deinit(&queue->arena);
    queue->first = queue->last = queue->last_statement = NULL;
    queue->tables = NULL;
    queue->truncation = NULL;
}

static enum kl_rc fail_cannot_fire(const struct kl__dml *d, const char *kind) {
    return kl_fail(d->err, kl__writer_may_wait(d->writer) ? KL_E_UNSUPPORTED : KL_E_NEEDS_POOL,
        "this statement cannot fire the %s triggers of table %s", kind, d->table->qualified.ptr);
}

enum kl_rc kl__triggers_begin(const struct kl__dml *d) {
    if (d->cmd->triggers != NULL || (d->after_insert == NULL && d->after_update == NULL && d->after_delete == NULL)) {
        return KL_OK;
    }
    return fail_cannot_fire(d, "AFTER");
}

/* Copies a row, which may be NULL, into the queue. Returns false if the queue is full. */
static bool copy_row(struct kl__dml *d, const struct kl_val *vals, struct kl_val **ret) {
    struct kl_arena *arena = &d->cmd->triggers->arena;
    *ret = vals != NULL ? KL_ARENA_ARRAY(arena, struct kl_val, d->table->n_cols + 1) : NULL;
    for (size_t i = 0; vals != NULL && i < d->table->n_cols; i++) {
        if (*ret == NULL || !kl_val_dup(arena, &vals[i], &(*ret)[i])) {
            return false;
        }
    }
    return true;
}

/* Evaluates the WHEN conditions of an event, and appends a copy of it to the queue if any trigger needs it. */
static enum kl_rc add_event(struct kl__dml *d, struct kl__trigger_event event, bool is_row) {
    struct kl__trigger_queue *queue = d->cmd->triggers;
    struct kl_session session;
    struct kl_eval ev = d->ev;
    ev.session = kl_trigger_session(ev.session, d->table, &session);
    unsigned i = 0;
    bool is_in_transition_table = false;
    for (const struct kl_bound_trigger *trigger = event.triggers; trigger != NULL; trigger = trigger->next, i++) {
        bool fires = false;
        if (trigger->is_per_row == is_row) {
            KL_TRY(kl_sql_test_trigger(trigger, &event.row, &ev, &fires, d->err));
        }
        event.mask |= (uint64_t)fires << i;
        is_in_transition_table |= is_row && (trigger->body->old_table != 0 || trigger->body->new_table != 0);
    }
    if (event.mask == 0 && !is_in_transition_table) {
        return KL_OK;
    }

    struct kl__trigger_event *copy = KL_ARENA_NEW(&queue->arena, struct kl__trigger_event);
    struct kl_val *old_values, *new_values;
    KL_TRY_ALLOC(copy != NULL && copy_row(d, event.row.old_values, &old_values) &&
                     copy_row(d, event.row.new_values, &new_values),
        d->err);
    *copy = event;
    copy->user = d->user;
    copy->input_row = d->cmd->ctx->input_row;
    copy->row = (struct kl_trigger_row){.old_values = old_values, .new_values = new_values};
    *(queue->last != NULL ? &queue->last->next : &queue->first) = copy;
    queue->last = copy;
    if (is_row) {
        return KL_OK;
    }

    /* Foreign key actions and WITH items can write a table repeatedly. As in PostgreSQL, only the last event fires. */
    for (struct kl__trigger_event *earlier = queue->last_statement; earlier != NULL;
         earlier = earlier->previous_statement) {
        if (earlier->table == event.table && earlier->type == event.type) {
            earlier->mask = 0;
            break;
        }
    }
    copy->previous_statement = queue->last_statement;
    queue->last_statement = copy;
    return KL_OK;
}

enum kl_rc kl__triggers_queue_row(struct kl__dml *d, const struct kl_val *old_vals, const struct kl_val *vals) {
    const struct kl_bound_trigger *triggers = d->after_insert;
    enum kl_trigger_type type = KL_TRIGGER_INSERT;
    if (old_vals != NULL) {
        type = vals != NULL ? KL_TRIGGER_UPDATE : KL_TRIGGER_DELETE;
        triggers = vals != NULL ? d->after_update : d->after_delete;
    }
    if (triggers == NULL) {
        return KL_OK;
    }
    const struct kl_trigger_row row = {.old_values = old_vals, .new_values = (struct kl_val *)vals};
    return add_event(
        d, (struct kl__trigger_event){.triggers = triggers, .row = row, .table = d->table->id, .type = type}, true);
}

static enum kl_rc add_statement(struct kl__dml *d, const struct kl_bound_trigger *triggers, enum kl_trigger_type type) {
    return add_event(d, (struct kl__trigger_event){.triggers = triggers, .table = d->table->id, .type = type}, false);
}

enum kl_rc kl__triggers_queue_statement(struct kl__dml *d) {
    if (d->table->n_triggers == 0) {
        return KL_OK;
    }
    KL_TRY(add_statement(d, d->after_delete, KL_TRIGGER_DELETE));
    KL_TRY(add_statement(d, d->after_update, KL_TRIGGER_UPDATE));
    return add_statement(d, d->after_insert, KL_TRIGGER_INSERT);
}

/* ---- TRUNCATE ---- */

/* Fires the BEFORE TRUNCATE triggers of d->table, or queues its AFTER TRUNCATE triggers. */
static enum kl_rc fire_truncate(struct kl__dml *d, bool is_before) {
    const struct kl_table *t = d->table;
    bool has_triggers = false;
    for (size_t i = 0; i < t->n_triggers; i++) {
        has_triggers |= t->triggers[i].type & KL_TRIGGER_TRUNCATE && !t->triggers[i].is_disabled;
    }
    if (!has_triggers) {
        return KL_OK;
    }
    if (d->cmd->triggers == NULL || !kl__writer_may_wait(d->writer)) {
        return fail_cannot_fire(d, "TRUNCATE");
    }

    struct kl_sql_budget budget = {.until = d->cmd->ctx->until};
    struct kl_session session;
    const struct kl_sql_ctx ctx = {
        .cat = d->writer->cat, .session = kl_trigger_session(d->cmd->ctx->session, t, &session), .budget = &budget};
    const struct kl_trigger_event event = {.table = t, .type = KL_TRIGGER_TRUNCATE};
    const struct kl_bound_trigger *before, *after;
    KL_TRY(kl_sql_bind_triggers(&ctx, &event, &d->cmd->triggers->arena, &before, &after, d->err));
    if (!is_before) {
        return add_statement(d, after, KL_TRIGGER_TRUNCATE);
    }

    /* Each one fires separately, because its result is ignored, and must not skip the others. */
    for (; before != NULL; before = before->next) {
        const struct kl_bound_trigger one = {.when = before->when, .body = before->body};
        KL_TRY(kl__triggers_fire_before(d, &one, &(struct kl_trigger_row){0}));
    }
    return KL_OK;
}

static void add_table(struct kl_table **tables, size_t *n, struct kl_table *t) {
    for (size_t i = 0; i < *n; i++) {
        if (tables[i] == t) {
            return;
        }
    }
    tables[(*n)++] = t;
}

enum kl_rc kl__triggers_of_truncate(struct kl__dml *d, bool is_before) {
    const struct kl__truncation alone = {&d->table->id, 1, true, true}, *listed = &alone;
    if (d->cmd->triggers != NULL && d->cmd->triggers->truncation != NULL) {
        listed = d->cmd->triggers->truncation;
    }
    if (!(is_before ? listed->is_first : listed->is_last)) {
        return KL_OK;
    }

    /* As in PostgreSQL, the listed tables precede those of the cascade, and each one counts once. */
    const struct kl_cat *cat = d->writer->cat;
    kl_autofree struct kl_table **tables = kl_xcalloc(kl_cat_n_tables(cat) + listed->n_tables, sizeof(*tables));
    size_t n = 0;
    for (size_t i = 0; i < listed->n_tables; i++) {
        struct kl_table *t = kl_cat_table_by_id(cat, listed->tables[i]);
        if (t == NULL) {
            return KL_E_STALE_PLAN;
        }
        add_table(tables, &n, t);
    }
    for (size_t i = 0; d->cmd->bound->plan->cascade && i < n; i++) {
        for (struct kl_referencing r = {0}; kl_cat_next_referencing(cat, tables[i], &r);) {
            if (!kl_auth_may_truncate(d->cmd->ctx->session, r.child)) {
                return kl_fail(d->err, KL_E_PERMISSION_DENIED, "permission denied to truncate table \"%s\"",
                    r.child->qualified.ptr);
            }
            add_table(tables, &n, r.child);
        }
    }

    for (size_t i = 0; i < n; i++) {
        struct kl__dml of_table = {
            .cmd = d->cmd, .writer = d->writer, .table = tables[i], .user = d->user, .ev = d->ev, .err = d->err};
        KL_TRY(fire_truncate(&of_table, is_before));
    }
    return KL_OK;
}

/* ---- transition tables ---- */

/* Stores in a variable the array of all old or new rows that have the table and the type of `event`. */
static enum kl_rc fill_table(struct kl__trigger_queue *queue, const struct kl__trigger_event *event, struct kl_frame *f,
    size_t variable, struct kl_err *err) {
    const struct kl_variable *declared = &f->routine->variables[variable];
    for (const struct kl__transition_table *built = queue->tables; built != NULL; built = built->next) {
        if (built->variable == declared) {
            f->values[variable] = built->rows;
            return KL_OK;
        }
    }

    const struct kl_fields *fields = declared->column.type.fields;
    struct kl_array_builder rows = {.arena = &queue->arena, .element = KL_T_RECORD};
    kl_autofree struct kl_val *padded = kl_xcalloc(fields->n + 1, sizeof(*padded));
    for (const struct kl__trigger_event *e = queue->first; e != NULL; e = e->next) {
        const struct kl_val *values = variable == f->routine->old_table ? e->row.old_values : e->row.new_values;
        if (values != NULL && e->table == event->table && e->type == event->type) {
            struct kl_val record;
            memcpy(padded, values, fields->n * sizeof(*padded));
            KL_TRY(kl_record_build(fields, padded, f->arena, &record, err));
            kl_array_add(&rows, &record);
        }
    }
    KL_TRY(kl_array_finish(&rows, NULL, &f->values[variable], err));

    struct kl__transition_table *table = KL_ARENA_NEW(&queue->arena, struct kl__transition_table);
    KL_TRY_ALLOC(table != NULL, err);
    *table = (struct kl__transition_table){queue->tables, declared, f->values[variable]};
    queue->tables = table;
    return KL_OK;
}

enum kl_rc kl__triggers_fill_tables(
    struct kl__trigger_queue *queue, const struct kl__trigger_event *event, struct kl_frame *f, struct kl_err *err) {
    if (f->routine->old_table != 0) {
        KL_TRY(fill_table(queue, event, f, f->routine->old_table, err));
    }
    return f->routine->new_table != 0 ? fill_table(queue, event, f, f->routine->new_table, err) : KL_OK;
}

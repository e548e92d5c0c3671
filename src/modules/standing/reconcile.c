/* Compares a query's current result for a row with the row's entry, and publishes the difference:
 *
 *     published   current            message
 *     -           columns            insert
 *     columns     other columns      update
 *     columns     -                  delete, with the columns that were last published; for an erasure, only the key
 *
 * If an expression fails for a row, the row is published with `_error` instead of its columns. The write succeeds, and
 * the consumer is notified of the error.
 *
 * Time conditions. An entry stores the row's values and the time of its next transition, when the filter may change its
 * result. Before any other change is applied to the row, all transitions that are due are applied, each at its exact
 * microsecond. No transition is therefore lost if a timer is late or a write arrives before it. Within a scope, a
 * query's clock never goes back before its last transition there.
 *
 * Groups. A matching row is counted in its group's entry, and its own entry keeps its values so that it can be
 * subtracted later. Each changed group is published once, at the end of the work. All allocations here use the writer's
 * scratch arena. */
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "topic_log/erasure.h"

#include <stdlib.h>

/* maximum size of a row's columns as JSON, leaving space for the query's name */
#define COLUMNS_MAX (KL_MESSAGE_MAX - 4096)
/* smaller size limit for time-limited user queries (is_limited), so that one commit can hold the messages of all
 * users */
#define LIMITED_COLUMNS_MAX (64u << 10)
#define ENTRY_STEPS 1000 /* CPU budget charged for reading and writing a stored entry */
#define BYTE_STEPS 2     /* CPU budget charged for each byte of a stored entry or message */
#define TIMED_FACTOR 10  /* cost multiplier for time conditions, which are evaluated many times per row */

/* The stored state (entry) of a result row or group, loaded for modification. */
struct item {
    struct kl__standing_work *work;
    struct kl__standing_query *query;
    struct kl__standing_key key;
    struct kl_slice stored; /* the entry's record as read from the store; ptr is NULL if there was none */
    struct kl__standing_entry entry;
    int64_t stored_due_us;
    bool is_row;                    /* false for a group */
    const struct kl_change *change; /* the change of the row that is being applied, or NULL */
    bool has_changed;               /* the row has entered the result, changed, or left the result */
};

static struct kl_batch *batch_of(const struct kl__standing_work *x) {
    return kl__shard(x->writer->engine, x->scope.shard)->batch;
}

static enum kl_rc fail_too_large(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "a row is too large for a standing query");
}

/* Subtracts the CPU steps that the query's expressions have used from *budget, and resets `steps`. Operators on short
 * values do not charge any steps themselves, so each byte of the query text counts as one step. */
static void charge_steps(int64_t *budget, const struct kl__standing_query *q, struct kl_steps *steps) {
    *budget -= KL_BRIEF_STEPS - steps->left + (int64_t)q->definition.text.len * (q->is_timed ? TIMED_FACTOR : 1);
    *steps = kl_steps_brief();
}

/* Copies x->text into the scratch arena, clears it, and charges the CPU budget for its size. */
static enum kl_rc move_text_to_arena(struct kl__standing_work *x, struct kl_slice *ret) {
    x->steps -= (int64_t)x->text.len * BYTE_STEPS;
    *ret = x->text.failed ? KL_SLICE_NONE : kl_arena_dup(&x->writer->scratch, kl_buf_view(&x->text));
    kl_buf_clear(&x->text);
    return ret->ptr != NULL ? KL_OK : fail_too_large(x->err);
}

/* ---- keys of rows and groups ---- */

/* Appends a message key. A single non-null value is written as text. Otherwise the values are written as a JSON object
 * with the given names, or as a JSON array if `names` is NULL. */
static void put_key_text(const struct kl_val *vals, const char *const *names, size_t n, struct kl_buf *out) {
    if (n == 1 && !vals[0].null) {
        kl_val_to_text(&vals[0], out);
        return;
    }
    for (size_t i = 0; i < n; i++) {
        if (i > 0) {
            kl_buf_putc(out, ',');
        } else {
            kl_buf_putc(out, names != NULL ? '{' : '[');
        }
        if (names != NULL) {
            kl_json_str(out, kl_slice_str(names[i]));
            kl_buf_putc(out, ':');
        }
        kl_val_to_json(&vals[i], out);
    }
    if (n > 0) {
        kl_buf_putc(out, names != NULL ? '}' : ']');
    }
}

enum kl_rc kl__standing_make_row_keys(const struct kl_table *t, const struct kl_val *pk, struct kl_arena *arena,
    struct kl__standing_row *ret, struct kl_err *err) {
    const char *names[KL_PK_COLS_MAX];
    struct kl_buf b = {0};
    for (size_t i = 0; i < t->n_pk; i++) {
        names[i] = t->cols[t->pk[i]].name;
    }
    enum kl_rc rc = kl_table_encode_pk(t, pk, &b, err);
    size_t len = b.len;
    put_key_text(pk, names, t->n_pk, &b);
    struct kl_slice both = b.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&b));
    kl_buf_deinit(&b);
    KL_TRY(rc);
    if (both.ptr == NULL) {
        return fail_too_large(err);
    }
    ret->pk = kl_slice(both.ptr, len);
    ret->key = kl_slice_from(both, len);
    return KL_OK;
}

/* ---- entries ---- */

/* Loads the entry with key it->key. A corrupt entry is logged and treated as missing, so the row is published again and
 * writes to it still succeed. */
static enum kl_rc read_item(struct item *it) {
    struct kl__standing_work *x = it->work;
    x->steps -= ENTRY_STEPS;
    enum kl_rc rc = kl_batch_get(batch_of(x), KL_CF_DEAD, kl__standing_key_view(&it->key), &x->text, x->err);
    if (rc != KL_OK) {
        kl_buf_clear(&x->text);
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    KL_TRY(move_text_to_arena(x, &it->stored));
    if (!kl__standing_entry_decode(it->stored, &it->entry)) {
        kl_log_error(KL__STANDING_TARGET, "an entry of a standing query of topic \"%s\" is corrupt",
            it->query->topic->qualified.ptr);
    }
    it->stored_due_us = it->entry.due_us;
    return KL_OK;
}

/* Converts an entry with an older generation stamp to the query's current one, keeping only its message key and last
 * published columns. */
static void adopt_item(struct item *it) {
    const struct kl__standing_entry old = it->entry;
    if (old.stamp != it->query->stamp) {
        it->entry = (struct kl__standing_entry){.stamp = it->query->stamp, .key = old.key, .published = old.published};
    }
}

/* Writes the entry to the batch if it has changed, or deletes it if it has no state left. */
static enum kl_rc write_item(struct item *it) {
    struct kl__standing_work *x = it->work;
    const struct kl__standing_entry *en = &it->entry;
    struct kl_slice key = kl__standing_key_view(&it->key);
    if (en->due_us == 0 && en->rows == 0 && en->published.len == 0 && en->current.len == 0) {
        if (it->stored.ptr != NULL) {
            kl_batch_del(batch_of(x), KL_CF_DEAD, key);
        }
        return KL_OK;
    }
    kl__standing_entry_encode(en, &x->text);
    if (x->text.failed) {
        return fail_too_large(x->err);
    }
    if (!kl_slice_eq(kl_buf_view(&x->text), it->stored)) {
        kl_batch_put(batch_of(x), KL_CF_DEAD, key, kl_buf_view(&x->text));
    }
    kl_buf_clear(&x->text);
    return KL_OK;
}

/* ---- messages ---- */

/* Appends the origin of a row's message. Without a change, the row is not newer than the shard's last version. */
static void put_origin(const struct item *it, enum kl_change_op op, struct kl_buf *out) {
    const struct kl_change *c = it->change;
    struct kl_row_version v = {.schema = it->query->bound.plan != NULL ? it->query->bound.plan->table : NULL,
        .seq = kl__shard(it->work->writer->engine, it->work->scope.shard)->last_seq};
    if (c != NULL) {
        v = kl_row_version_of(c->table, c->new_row, c->seq);
    }
    v.key = it->entry.key;
    v.aliases = kl_buf_view(&it->query->aliases);
    v.is_previous = op == KL_CHANGE_DELETE;
    kl_topic_origin_encode(&v, out);
}

/* Adds a message to the writer's publisher. The message contains the entry's published columns and the query's name. */
static enum kl_rc publish_item(struct item *it, enum kl_change_op change) {
    struct kl__standing_work *x = it->work;
    const struct kl_select *s = it->query->bound.plan != NULL ? it->query->bound.plan->select : NULL;
    struct kl_buf types = {0};
    for (size_t i = 0; s != NULL && i < s->n_output; i++) {
        kl_message_add_type(&types, s->cols[i].name, s->cols[i].type);
    }
    kl_auto_buf origin = {0};
    if (change == KL_CHANGE_DELETE && it->change != NULL && it->change->is_erasure) {
        kl__standing_keep_key(it->change->table, kl_buf_view(&it->query->aliases), it->entry.published, &x->text);
    } else {
        kl_buf_slice(&x->text, it->entry.published);
        if (it->is_row) {
            put_origin(it, change, &origin);
        }
    }
    kl_buf_puts(&x->text, "\"_query\":");
    kl_json_str(&x->text, it->query->definition.name);
    kl_buf_putc(&x->text, '}');
    const struct kl_topic_op op = {.kind = KL_TOPIC_RESULT,
        .change = change,
        .topic = it->query->topic,
        .key = it->entry.key.len > 0 ? it->entry.key : KL_S(""),
        .value = kl_buf_view(&x->text),
        .types = kl_buf_view(&types),
        .origin = kl_buf_view(&origin),
        .user = x->scope.user};
    enum kl_rc rc = x->text.failed ? fail_too_large(x->err) : kl_publisher_add(x->writer->publisher, &op, x->err);
    kl_buf_clear(&x->text);
    kl_buf_deinit(&types);
    it->has_changed = true;
    return rc;
}

/* Publishes the difference between the entry's last published columns and `columns`, which is empty if the row or group
 * is not in the result. A changed key is published as a delete and an insert, which happens only if the table's primary
 * key has changed. */
static enum kl_rc publish_difference(struct item *it, struct kl_slice key, struct kl_slice columns) {
    struct kl__standing_entry *en = &it->entry;
    if (en->published.len > 0 && (columns.len == 0 || !kl_slice_eq(key, en->key))) {
        KL_TRY(publish_item(it, KL_CHANGE_DELETE));
        en->published = KL_SLICE_NONE;
    }
    en->key = key;
    if (columns.len == 0 || kl_slice_eq(columns, en->published)) {
        return KL_OK;
    }
    enum kl_change_op change = en->published.len > 0 ? KL_CHANGE_UPDATE : KL_CHANGE_INSERT;
    en->published = columns;
    return publish_item(it, change);
}

/* Builds the JSON columns of a row or group in *ret. If `failure` is an error or the projection fails, builds an
 * `_error` member instead. */
static enum kl_rc make_columns(
    struct item *it, struct kl_eval *ev, enum kl_rc failure, struct kl_err *row_err, struct kl_slice *ret) {
    struct kl__standing_work *x = it->work;
    kl_buf_putc(&x->text, '{');
    if (failure == KL_OK) {
        failure = kl_standing_project(it->query->bound.plan, ev, &x->text, row_err);
    }
    size_t max_bytes = it->query->definition.is_limited ? LIMITED_COLUMNS_MAX : COLUMNS_MAX;
    if (failure == KL_OK && x->text.len > max_bytes) {
        failure = kl_fail(row_err, KL_E_TOO_LARGE, "the selected columns exceed the limit of %zu bytes", max_bytes);
    }

    if (failure != KL_OK) {
        kl_buf_clear(&x->text);
        kl_buf_puts(&x->text, "{\"_error\":");
        kl_json_str(&x->text, failure == KL_E_COSTLY
                                  ? KL_S("the standing query is too expensive to evaluate for this row")
                                  : kl_slice_str(row_err->msg));
        kl_buf_putc(&x->text, ',');
        if (!atomic_exchange(&it->query->has_failed, true)) {
            x->writer->engine->modules->standing->has_work = true;
        }
    }
    return move_text_to_arena(x, ret);
}

/* ---- groups ---- */

static void touch_group(struct item *group) {
    struct kl__standing_work *x = group->work;
    struct kl_slice key = kl__standing_key_view(&group->key);
    if (group->query->is_counted && kl_map_get(&x->touched, key) == NULL) {
        char *copy = memcpy(kl_xmalloc(key.len), key.ptr, key.len);
        kl_map_put(&x->touched, key, copy);
        KL_GROW(x->groups, x->cap_groups, x->n_groups + 1);
        x->groups[x->n_groups++] = (struct kl__standing_touch){kl__standing_ref(group->query), kl_slice(copy, key.len)};
    }
}

/* Computes the store key and the message key of the row's GROUP BY group. Returns KL_E_DECLINED, with the error in
 * `row_err`, if an expression fails. */
static enum kl_rc make_group_keys(
    struct item *group, struct kl_eval *ev, struct kl_slice *ret_key, struct kl_err *row_err) {
    struct kl__standing_work *x = group->work;
    const struct kl_plan *p = group->query->bound.plan;
    struct kl_val keys[KL_PK_COLS_MAX];
    size_t n = kl_standing_n_keys(p);
    uint32_t any_scale;
    enum kl_rc rc = kl_standing_keys(p, ev, keys, &any_scale, row_err);

    if (any_scale != 0) { /* No other key starts with a zero byte, so different encodings cannot collide. */
        kl_buf_be32(&x->text, any_scale);
    }
    if (rc == KL_OK && n > 0) {
        rc = kl_index_encode(keys, n, any_scale, &x->text, row_err);
    }
    if (rc == KL_OK) {
        kl__standing_state_key(
            &group->key, &x->scope, group->query->definition.id, KL__STANDING_GROUP, kl_buf_view(&x->text));
    }
    kl_buf_clear(&x->text);
    if (rc != KL_OK) {
        return KL_E_DECLINED;
    }

    put_key_text(keys, NULL, n, &x->text);
    return move_text_to_arena(x, ret_key);
}

/* Adds ev->row to its group if `sign` is 1, or subtracts it if `sign` is -1. If `sign` is 0, no row is needed, and the
 * single group of a query without GROUP BY is created if it is missing. Returns KL_E_DECLINED, with the error in
 * `row_err` and nothing changed, if an expression fails for the row. */
static enum kl_rc count_row(
    struct kl__standing_work *x, struct kl__standing_query *q, struct kl_eval *ev, int sign, struct kl_err *row_err) {
    const struct kl_plan *p = q->bound.plan;
    struct item group = {.work = x, .query = q};
    struct kl__standing_entry *en = &group.entry;
    struct kl_slice key;
    struct kl_standing_sum *sums = KL_ARENA_ARRAY(ev->arena, struct kl_standing_sum, p->select->n_aggs + 1);
    charge_steps(&x->steps, q, ev->steps);
    if (sums == NULL) {
        return fail_too_large(x->err);
    }
    KL_TRY(make_group_keys(&group, ev, &key, row_err));
    KL_TRY(read_item(&group));
    adopt_item(&group);
    if (en->values.len > 0 && !kl__standing_sums_decode(en->values, sums, p->select->n_aggs)) {
        kl_fail(row_err, KL_E_CORRUPT,
            "the aggregate state of the row's group is corrupt; drop the query and add it again");
        return KL_E_DECLINED;
    }
    if (sign != 0 && kl_standing_accumulate(p, ev, sign, sums, row_err) != KL_OK) {
        return KL_E_DECLINED;
    }
    en->rows += (uint64_t)(int64_t)sign;
    en->key = en->published.len > 0 ? en->key : key;
    en->current = KL_SLICE_NONE;
    kl__standing_sums_encode(sums, p->select->n_aggs, &x->text);
    KL_TRY(move_text_to_arena(x, &en->values));
    if (en->rows > 0 || kl_standing_n_keys(p) == 0) {
        bool passes = false;
        enum kl_rc failure = kl_standing_having(p, ev, sums, &passes, row_err);
        if (passes || failure != KL_OK) {
            KL_TRY(make_columns(&group, ev, failure, row_err, &en->current));
        }
    }
    touch_group(&group);
    return write_item(&group);
}

static enum kl_rc publish_group(struct item *group) {
    KL_TRY(read_item(group));
    adopt_item(group);
    KL_TRY(publish_difference(group, group->entry.key, group->entry.current));
    return write_item(group);
}

static void release_group(struct kl__standing_touch *touch) {
    kl__standing_unref(touch->query);
    free((char *)touch->key.ptr);
}

enum kl_rc kl__standing_publish_group(struct kl__standing_work *x) {
    struct kl__standing_touch *touch = &x->groups[x->n_published++];
    struct kl_arena_mark mark = kl_arena_mark(&x->writer->scratch);
    struct item group = {
        .work = x, .query = kl__standing_successor(x->writer->engine->modules->standing, touch->query)};
    struct kl_slice rest;
    uint32_t id;
    kl__standing_append(&group.key, touch->key);
    enum kl_rc rc = kl_key_parse(touch->key, &x->scope, &id, &rest);
    if (rc == KL_OK && group.query != NULL) {
        rc = publish_group(&group);
    }
    kl_arena_rewind(&x->writer->scratch, mark);
    kl__standing_unref(group.query);
    release_group(touch);
    return rc;
}

enum kl_rc kl__standing_work_end(struct kl__standing_work *x, enum kl_rc rc) {
    while (rc == KL_OK && x->n_published < x->n_groups) {
        rc = kl__standing_publish_group(x);
    }
    for (size_t i = x->n_published; i < x->n_groups; i++) {
        release_group(&x->groups[i]);
    }
    free(x->groups);
    kl_map_deinit(&x->touched);
    kl_buf_deinit(&x->text);
    return rc;
}

/* ---- rows ---- */

bool kl__standing_is_outside(
    const struct kl__standing_query *q, const struct kl_val *slots, struct kl_arena *arena, int64_t *budget) {
    struct kl_steps steps;
    struct kl_eval ev = kl_standing_eval(&q->bound, arena, &steps);
    bool matches;
    int64_t due_us = 0;
    ev.row = slots;
    ev.now_us = q->is_timed ? kl_clock_wall_us() : 0;
    bool is_outside = kl_standing_test(q->bound.plan, &ev, &matches, NULL) == KL_OK && !matches;
    charge_steps(budget, q, &steps);
    if (is_outside && q->is_timed) {
        is_outside = kl_standing_next_transition(q->bound.plan, &ev, &due_us, NULL) == KL_OK && due_us == 0;
        charge_steps(budget, q, &steps);
    }
    return is_outside;
}

static enum kl_rc read_slots(struct item *it, const struct kl_val **ret) {
    *ret = kl__standing_slots_decode(it->query->bound.plan, it->entry.values, &it->work->writer->scratch);
    if (*ret == NULL) {
        return kl_fail(it->work->err, KL_E_CORRUPT,
            "standing query \"%.*s\" of topic \"%s\" is corrupt; drop it and add it again",
            KL_FMT(it->query->definition.name), it->query->topic->qualified.ptr);
    }
    return KL_OK;
}

/* Evaluates the query for a row that has the values `slots` at time `at_us`, updates the row's entry and group, and
 * publishes any difference. `slots` is NULL if the row is deleted. */
static enum kl_rc advance_row(struct item *it, struct kl_slice key, const struct kl_val *slots, int64_t at_us) {
    struct kl__standing_work *x = it->work;
    struct kl__standing_query *q = it->query;
    struct kl__standing_entry *en = &it->entry;
    struct kl_slice columns = KL_SLICE_NONE;
    struct kl_steps steps;
    struct kl_eval ev = kl_standing_eval(&q->bound, &x->writer->scratch, &steps);
    struct kl_err row_err = {0};
    bool matches = false, was_counted = en->rows > 0;
    if (was_counted) {
        KL_TRY(read_slots(it, &ev.row));
        enum kl_rc rc = count_row(x, q, &ev, -1, &row_err);
        if (rc != KL_OK && rc != KL_E_DECLINED) {
            return rc;
        }
        charge_steps(&x->steps, q, &steps);
    }
    ev.row = slots;
    ev.now_us = at_us;
    en->rows = 0;
    en->due_us = 0;
    enum kl_rc failure = slots != NULL ? kl_standing_test(q->bound.plan, &ev, &matches, &row_err) : KL_OK;
    charge_steps(&x->steps, q, &steps);
    if (slots != NULL && q->is_timed && kl_standing_next_transition(q->bound.plan, &ev, &en->due_us, NULL) != KL_OK) {
        failure = KL_E_COSTLY;
    }
    if (failure == KL_OK && matches && q->is_grouped) {
        failure = count_row(x, q, &ev, 1, &row_err);
        if (failure != KL_OK && failure != KL_E_DECLINED) {
            return failure;
        }
        en->rows = failure == KL_OK;
    }
    if (failure != KL_OK || (matches && !q->is_grouped)) {
        KL_TRY(make_columns(it, &ev, failure, &row_err, &columns));
    }
    charge_steps(&x->steps, q, &steps);
    it->has_changed |= was_counted != (en->rows > 0);
    if (en->rows > 0 || en->due_us != 0) {
        kl__standing_slots_encode(q->bound.plan, slots, &x->text);
    }
    KL_TRY(move_text_to_arena(x, &en->values));
    return publish_difference(it, key, columns);
}

static enum kl_rc read_clock(struct item *it, struct kl__standing_key *key, int64_t *ret_us) {
    struct kl__standing_work *x = it->work;
    struct kl_reader r;
    kl__standing_state_key(key, &x->scope, it->query->definition.id, KL__STANDING_CLOCK, KL_SLICE_NONE);
    enum kl_rc rc = kl_batch_get(batch_of(x), KL_CF_DEAD, kl__standing_key_view(key), &x->text, x->err);
    kl_reader_init(&r, kl_buf_view(&x->text));
    int64_t last_us = rc == KL_OK ? (int64_t)kl_read_le64(&r) : 0, wall_us = kl_clock_wall_us();
    *ret_us = KL_MAX(last_us, wall_us);
    kl_buf_clear(&x->text);
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

static void move_timer(struct item *it, struct kl_slice pk) {
    struct kl__standing_work *x = it->work;
    struct kl__standing_key key;
    int64_t from_us = it->stored_due_us, to_us = it->entry.due_us;
    if (from_us != 0 && from_us != to_us) {
        kl__standing_timer_key(&key, &x->scope, from_us, it->query->definition.id, pk);
        kl_batch_del(batch_of(x), KL_CF_DEAD, kl__standing_key_view(&key));
    }
    if (to_us != 0 && from_us != to_us) {
        kl__standing_timer_key(&key, &x->scope, to_us, it->query->definition.id, pk);
        kl_batch_put(batch_of(x), KL_CF_DEAD, kl__standing_key_view(&key), KL_S(""));
        kl__standing_alarm_add_timer(x->writer->engine->modules->standing, &x->scope, to_us);
    }
}

/* Applies the due changes of the time condition to an entry that is already loaded, then applies `row`, and writes the
 * entry and its timer. If `row` is NULL, only time advances, to at least `until_us`. */
static enum kl_rc update_row(
    struct item *it, struct kl_slice pk, const struct kl__standing_row *row, int64_t until_us) {
    struct kl__standing_work *x = it->work;
    struct kl__standing_entry *en = &it->entry;
    struct kl__standing_key clock;
    int64_t now_us = 0;
    if (it->query->is_timed) {
        KL_TRY(read_clock(it, &clock, &now_us));
    }
    now_us = KL_MAX(now_us, until_us);
    while (en->due_us != 0 && en->due_us <= now_us) {
        const struct kl_val *slots;
        KL_TRY(read_slots(it, &slots));
        KL_TRY(advance_row(it, en->key, slots, en->due_us));
    }
    if (row != NULL) {
        KL_TRY(advance_row(it, row->key, row->slots, now_us));
    }
    if (it->query->is_timed && it->has_changed) {
        kl_buf_le64(&x->text, (uint64_t)now_us);
        kl_batch_put(batch_of(x), KL_CF_DEAD, kl__standing_key_view(&clock), kl_buf_view(&x->text));
        kl_buf_clear(&x->text);
    }
    move_timer(it, pk);
    return write_item(it);
}

static enum kl_rc open_row(
    struct item *it, struct kl__standing_work *x, struct kl__standing_query *q, struct kl_slice pk) {
    *it = (struct item){.work = x, .query = q, .is_row = true};
    kl__standing_state_key(&it->key, &x->scope, q->definition.id, KL__STANDING_ROW, pk);
    return read_item(it);
}

enum kl_rc kl__standing_reconcile(
    struct kl__standing_work *x, struct kl__standing_query *q, const struct kl__standing_row *row) {
    struct item it;
    KL_TRY(open_row(&it, x, q, row->pk));
    it.change = row->change;
    adopt_item(&it);
    return update_row(&it, row->pk, row, 0);
}

/* The values of an entry with an older generation stamp cannot be decoded. Such an entry only loses its timer, and the
 * backfill sets a new one. */
enum kl_rc kl__standing_fire_timer(
    struct kl__standing_work *x, struct kl__standing_query *q, struct kl_slice pk, int64_t due_us) {
    struct item it;
    KL_TRY(open_row(&it, x, q, pk));
    if (it.entry.due_us != due_us) {
        return KL_OK;
    }
    if (it.entry.stamp != q->stamp || q->bound.plan == NULL || q->is_behind) {
        it.entry.due_us = 0;
        KL_TRY(write_item(&it));
        return q->is_behind ? kl__standing_fall_behind(x, q) : KL_OK;
    }
    return update_row(&it, pk, NULL, due_us);
}

enum kl_rc kl__standing_finalize_entry(
    struct kl__standing_work *x, struct kl__standing_query *q, enum kl__standing_kind kind, struct kl_slice name) {
    struct item it = {.work = x, .query = q};
    if (kind == KL__STANDING_GROUP && name.len == 0 && q->is_grouped && kl_standing_n_keys(q->bound.plan) == 0) {
        struct kl_steps steps;
        struct kl_eval ev = kl_standing_eval(&q->bound, &x->writer->scratch, &steps);
        struct kl_err row_err;
        enum kl_rc rc = count_row(x, q, &ev, 0, &row_err);
        return rc == KL_E_DECLINED ? KL_OK : rc;
    }
    if (kind == KL__STANDING_GROUP) {
        kl__standing_state_key(&it.key, &x->scope, q->definition.id, kind, name);
        return publish_group(&it);
    }
    KL_TRY(open_row(&it, x, q, name));
    if (it.entry.stamp == q->stamp) {
        return KL_OK;
    }
    adopt_item(&it);
    return update_row(&it, name, &(struct kl__standing_row){.key = it.entry.key}, 0);
}

enum kl_rc kl__standing_fall_behind(struct kl__standing_work *x, struct kl__standing_query *q) {
    struct kl__standing_definition d;
    if (!q->definition.is_limited) {
        /* The query's stored definition may belong to a different scope than the changed rows, so it is not updated
         * here. Instead, the recovery marker that the unfinished matching leaves in the store triggers the backfill
         * (recover.c). */
        return KL_OK;
    }
    enum kl_rc rc = kl__standing_definition_get(x->writer, q, &d, x->err);
    q->is_behind = true;
    x->writer->engine->modules->standing->has_work = true;
    if (rc == KL_OK && d.stamp != 0) {
        d.stamp = 0;
        kl__standing_definition_put(x->writer->engine, batch_of(x), &d);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

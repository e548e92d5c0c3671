/* Rows of system.* and information_schema.*: what the files system_*.c share. */
#ifndef KL_ENGINE_SYSTEM_SYSTEM_INTERNAL_H
#define KL_ENGINE_SYSTEM_SYSTEM_INTERNAL_H

#include "engine/shard/writer.h"
#include "engine/system/system.h"

/* Rows under construction, all in the request's arena. Whoever fills a relation puts one value after the other, column
 * by column; after a failure puts do nothing. */
struct kl__sys {
    struct kl_engine *engine;
    struct kl_cat *cat;
    const struct kl_session *session;
    const struct kl_until *until;         /* of the statement; may be NULL */
    const struct kl_range_values *ranges; /* rows outside them may be left out; may be NULL */
    struct kl_arena *arena;
    struct kl_val *vals;
    size_t width, n, cap;
    size_t at; /* next column of the row being written */
    bool failed;
};

void kl__sys_put(struct kl__sys *r, struct kl_val v); /* borrows what v borrows */
void kl__sys_null(struct kl__sys *r, uint8_t type);
void kl__sys_text(struct kl__sys *r, const char *s); /* borrows; NULL: NULL */
void kl__sys_copy(struct kl__sys *r, uint8_t type, struct kl_slice s);
void kl__sys_optional(struct kl__sys *r, uint8_t type, struct kl_slice s); /* copies; empty: NULL */
void kl__sys_i16(struct kl__sys *r, int64_t i);
void kl__sys_i32(struct kl__sys *r, int64_t i);
void kl__sys_i64(struct kl__sys *r, int64_t i);
void kl__sys_bool(struct kl__sys *r, bool b);
void kl__sys_time(struct kl__sys *r, int64_t us); /* 0: NULL */
/* What is in the buffer; it can be used again afterwards. */
void kl__sys_buf(struct kl__sys *r, uint8_t type, struct kl_buf *b);
void kl__sys_type(struct kl__sys *r, struct kl_type t);              /* its name in SQL */
void kl__sys_default(struct kl__sys *r, const struct kl_default *d); /* NULL: none */
/* A whole row, whose texts it copies: a kl__visit_values, with the struct kl__sys as ctx. */
enum kl_rc kl__sys_copy_row(void *ctx, const struct kl_val *row, struct kl_err *err);
static inline enum kl_rc kl__sys_rc(const struct kl__sys *r) { return r->failed ? KL_E_TOO_LARGE : KL_OK; }

/* Returns the next table that the session may query, or NULL at the end. *position starts at 0. Listings use this so
 * that they hide the same tables as pg_catalog. */
const struct kl_table *kl__sys_next_table(const struct kl__sys *r, size_t *position);

/* A column as the catalog has it, and the two that every table ends with. */
struct kl__sys_col {
    const char *name;
    uint32_t id, ordinal;
    struct kl_type type;
    bool nullable;
    uint8_t pk_pos;
    const struct kl_default *def;
    const char *comment;
    struct kl_declared declared;
};
typedef void kl__sys_visit_col(struct kl__sys *r, const struct kl_table *t, const struct kl__sys_col *c);
void kl__sys_each_column(struct kl__sys *r, kl__sys_visit_col *visit);
/* Tables that a statement made, views too. */
static inline bool kl__sys_is_made(const struct kl_table *t) { return t->type != KL_TABLE_SYSTEM; }

/* Each fills one relation, or says that it is none of its own: KL_E_DECLINED. */
enum kl_rc kl__sys_catalog(struct kl__sys *r, uint32_t relation, struct kl_err *err);
enum kl_rc kl__sys_information(struct kl__sys *r, uint32_t relation, struct kl_err *err);
enum kl_rc kl__sys_server(struct kl__sys *r, uint32_t relation, struct kl_err *err);
enum kl_rc kl__sys_topics(struct kl__sys *r, uint32_t relation, struct kl_err *err);
void kl__sys_others(struct kl__sys *r, const struct kl_table *t, const struct kl__other_rows *list); /* adds theirs */
enum kl_rc kl__sys_stats(struct kl__sys *r, struct kl_err *err);
/* Of these, what is cheap enough to ask for every few seconds: all but what the catalog has. */
enum kl_rc kl__sys_figures(struct kl__sys *r);
enum kl_rc kl__sys_history(struct kl__sys *r);
void kl__sys_cluster(struct kl__sys *r);
void kl__sys_cluster_groups(struct kl__sys *r);
#define KL__HISTORY_COLUMNS 40
/* The newest sample: a value for each column of system.stats_history, NAN for none. False: there is no sample yet. */
bool kl__history_newest(struct kl_engine *e, double ret[KL__HISTORY_COLUMNS]);
enum kl_rc kl__sys_requests(struct kl__sys *r);
enum kl_rc kl__sys_problems(struct kl__sys *r);
enum kl_rc kl__sys_digests(struct kl__sys *r, struct kl_err *err);
/* Fills system.quotas with the session's user, or with all users for an administrator. */
enum kl_rc kl__sys_quotas(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_table_stats(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_user_stats(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_sessions(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_tokens(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_streams(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_changes(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_exports(struct kl__sys *r);
enum kl_rc kl__sys_erasures(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_backup_schedules(struct kl__sys *r, struct kl_err *err);
enum kl_rc kl__sys_manifest(struct kl__sys *r, struct kl_err *err);

#endif

/* The statements that change the catalog, one section a file. */
#ifndef KL_ENGINE_DDL_DDL_INTERNAL_H
#define KL_ENGINE_DDL_DDL_INTERNAL_H

#include "engine/ddl/ddl.h"

/* ---- ddl_table.c ---- */
kl__ddl_op kl__ddl_create_namespace, kl__ddl_alter_namespace, kl__ddl_drop_namespace;
kl__ddl_op kl__ddl_create_table, kl__ddl_drop_table; /* CREATE TABLE AS too: with the columns of d->def */

/* ---- temporary.c ---- */
/* Makes the namespace of a connection's temporary tables, or sees that it has room for one more. */
enum kl_rc kl__ddl_temporary_room(struct kl__ddl *d, struct kl_slice ns, struct kl_err *err);

/* Makes the namespace of a new table or type when it is missing, and the role may make namespaces. */
enum kl_rc kl__ddl_make_namespace(struct kl__ddl *d, struct kl_slice ns, bool *ret_made, struct kl_err *err);

/* ---- ddl_type.c ---- */
kl__ddl_op kl__ddl_change_type;

/* ---- ddl_alter.c ---- */
void kl__ddl_alter_start(struct kl__ddl *d);
bool kl__ddl_alter_looks(const struct kl_plan *p); /* whether rows can forbid it */
kl__ddl_op kl__ddl_alter_table, kl__ddl_comment;
/* Whether the CHECK constraints and DEFAULTs of the table that is being made or changed can be read. */
enum kl_rc kl__ddl_check_expressions(struct kl__ddl *d, struct kl_slice ns, struct kl_slice table, struct kl_err *err);

/* ---- ddl_foreign_key.c ---- */
/* ADD FOREIGN KEY and VALIDATE CONSTRAINT, while the rows are checked. */
struct kl__key_check {
    struct kl_foreign_key key;
    struct kl_reference reference;
    struct kl_cat *cat;     /* counted; NULL: there is nothing to check */
    struct kl__watch watch; /* of the parent */
};
uint32_t kl__ddl_checked_parent(struct kl__ddl *d); /* id of the table whose rows the check rests on, or 0 */
/* Sets c->cat, which the caller releases, if the statement has rows to check. */
enum kl_rc kl__ddl_key_check_begin(struct kl__ddl *d, struct kl__key_check *c, struct kl_err *err);
enum kl_rc kl__ddl_key_check_row(struct kl__ddl *d, const struct kl__key_check *c, const struct kl__partition_at *at,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err);
/* KL_E_CONFLICT, KL_E_STALE_PLAN: others have changed the parent since the watch began. On the metadata writer. */
enum kl_rc kl__ddl_key_check_end(struct kl__ddl *d, struct kl__key_check *c, struct kl_err *err);

/* ---- ddl_alter_words.c ---- */
void kl__ddl_describe_change(const struct kl_table *t, const struct kl_alter *a, struct kl_buf *out);

/* ---- ddl_rewrite.c ---- */
/* ALTER TABLE that gives every row a value, inside a transaction. */
enum kl_rc kl__ddl_rewrite(struct kl__ddl *d, struct kl_err *err);

/* ---- ddl_index.c ---- */
kl__ddl_op kl__ddl_create_index, kl__ddl_drop_index;

/* In a transaction that has just given the table a primary key, or taken it: the entries follow. t: as it was. */
enum kl_rc kl__ddl_key_entries(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err);

/* ---- index_build.c ---- */
/* Fills the index, then answers the statement. */
void kl__index_build(struct kl__ddl *d, uint32_t table, uint32_t index);
enum kl_rc kl__index_fail_duplicate(const struct kl_table *t, const struct kl_index *ix, struct kl_err *err);

/* ---- ddl_view.c ---- */
/* In the query pool: finds the columns of plan->query without reading a row, into d->def. */
enum kl_rc kl__ddl_query_columns(struct kl__ddl *d, struct kl_err *err);
/* The columns of a query's result as those of a table or view. stored: of a table, with types that it can have. */
enum kl_rc kl__ddl_columns(
    struct kl__ddl *d, const struct kl_sink_col *cols, size_t n, bool stored, struct kl_err *err);
void kl__ddl_view_start(struct kl__ddl *d);
kl__ddl_op kl__ddl_drop_view;
/* After t was renamed: the views that name it get the new name. */
enum kl_rc kl__ddl_rename_in_views(
    struct kl__ddl *d, const struct kl_table *t, struct kl_slice name, struct kl_err *err);
/* CASCADE, after t or a column of it was dropped: the views go that cannot be read without. */
enum kl_rc kl__ddl_drop_dependents(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err);

/* ---- ddl_ctas.c ---- */
void kl__ddl_ctas_start(struct kl__ddl *d);

/* ---- ddl_session.c ---- */
void kl__ddl_cluster_start(struct kl__ddl *d);
void kl__ddl_kill_session(struct kl__ddl *d);

/* ---- ddl_jobs.c ---- */
void kl__ddl_job_start(struct kl__ddl *d);

/* ---- ddl_topic.c ---- */
kl__ddl_op kl__ddl_create_topic, kl__ddl_alter_topic, kl__ddl_drop_topic;
void kl__ddl_clear_topic(struct kl__ddl *d);

/* ---- ddl_standing.c ---- */
void kl__ddl_standing_start(struct kl__ddl *d);
enum kl_rc kl__ddl_topic_query(struct kl__ddl *d, uint32_t topic, struct kl_err *err); /* of CREATE TOPIC */

/* ---- ddl_storage.c ---- */
void kl__ddl_storage_start(struct kl__ddl *d);

#endif

/* State and helpers shared by the two output formats of `kalam dump`: KalamDB and PostgreSQL. */
#ifndef KL_CLI_DUMP_H
#define KL_CLI_DUMP_H

#include "cli/copy/internal.h"

#define KL_DUMP_GROUPS 256 /* the id of a Raft group fits in one byte */

struct kl_dump {
    struct kl_cli *cli;
    const char *only_namespace; /* the only namespace to dump; NULL to dump all of them */
    const char *path;
    FILE *file;
    struct kl_buf out;
    struct kl_reply steps;   /* the result of kalam_definitions() */
    struct kl_reply users;   /* the active accounts, with the columns user_id, group_id, is_caller and is_readable */
    struct kl_buf documents; /* the documents of the current INSERT; see documents.h */
    struct kl_buf row;       /* the values of the current row, as SQL */
    struct kl_buf drops;     /* the DROP USER statements that end the script */
    struct kl_cli_snapshot snapshots[KL_DUMP_GROUPS];
    uint64_t written_bytes;
    char pieces[64];    /* name of the scratch table for long rows; random, because a failed load leaves it behind */
    bool has_conflict;  /* a concurrent change has failed the dump, so another attempt could succeed */
    bool has_root_rows; /* root has rows in a USER table */
    size_t n_tables;    /* number of tables and views written */
    struct kl_reply columns; /* the columns of the current table, in the PostgreSQL output format */
};

/* The data of one step that belongs to one user, or to all users of a SHARED table. */
struct kl_dump_partition {
    const json_t *step;
    uint8_t group;        /* the Raft group that stores the data */
    const char *user;     /* NULL for shared data */
    const char *read_as;  /* `user`, or NULL if that is the caller */
    const char *write_as; /* `user`, or NULL for root, whose data will belong to the account that runs the script */
};

/* ---- dump_parts.c ---- */
/* Runs a statement, and treats an error from the server as KL_E_EXEC. The caller frees *ret with kl_reply_deinit, even
 * after a failure. */
enum kl_rc kl_dump__query(struct kl_cli *cli, const char *sql, struct kl_reply *ret, struct kl_err *err);
/* Returns the first result of a reply, or NULL if it has none. */
static inline const json_t *kl_dump__result(const struct kl_reply *reply) { return json_array_get(reply->results, 0); }
#define KL_DUMP_EACH_ROW(reply, i, row) json_array_foreach(json_object_get(kl_dump__result(reply), "rows"), i, row)
/* Returns the string in the named column of a row, or "" if the value is NULL or not a string. */
const char *kl_dump__text(const struct kl_reply *reply, const json_t *row, const char *column);
/* Writes d->out to the output file and clears the buffer. Also keeps the snapshots alive. */
enum kl_rc kl_dump__flush(struct kl_dump *d, struct kl_err *err);
/* Returns the column group_id of a row. */
static inline uint8_t kl_dump__group(const struct kl_reply *reply, const json_t *row) {
    return (uint8_t)json_integer_value(kl_cli__cell_of(kl_dump__result(reply), row, "group_id"));
}
/* Returns true if the dump includes this namespace. */
bool kl_dump__includes(const struct kl_dump *d, const char *space);
/* Returns true if the named column of a row is TRUE. */
bool kl_dump__flag(const struct kl_reply *reply, const json_t *row, const char *column);
/* Returns true if the dump includes the object of a step. */
bool kl_dump__includes_step(const struct kl_dump *d, const json_t *step);
/* Returns true if a step has this kind, and is part of the dump. */
bool kl_dump__step_is(const struct kl_dump *d, const json_t *step, const char *kind);
/* Returns the quoted, qualified name of a step's object. The caller frees it. */
char *kl_dump__step_name(const struct kl_dump *d, const json_t *step);
/* Writes the statements of a step in the output format, if it has any. */
void kl_dump__definition(struct kl_dump *d, const json_t *step);

typedef enum kl_rc kl_dump_visit(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err);
/* Calls `visit` for each partition of a step that the caller may read, and flushes the output before each. */
enum kl_rc kl_dump__each_partition(struct kl_dump *d, const json_t *step, kl_dump_visit *visit, struct kl_err *err);
typedef enum kl_rc kl_dump_rows(
    struct kl_dump *d, const struct kl_dump_partition *part, struct kl_copy_pages *pages, struct kl_err *err);
/* Calls `put` with a cursor over all rows of a partition, including those that rules hide from its user. */
enum kl_rc kl_dump__read_rows(
    struct kl_dump *d, const struct kl_dump_partition *part, kl_dump_rows *put, struct kl_err *err);

struct kl_dump_position {
    int64_t value;
    bool is_called;
    bool is_initial; /* a new sequence has the same position */
};
/* Appends an expression for the name of the sequence of a "position" step. `relation` is the SQL name of its object. */
void kl_dump__sequence(const struct kl_dump *d, const json_t *step, struct kl_slice relation, struct kl_buf *out);
/* Reads the position of a sequence in one partition. */
enum kl_rc kl_dump__read_position(
    struct kl_dump *d, const struct kl_dump_partition *part, struct kl_dump_position *ret, struct kl_err *err);

/* ---- dump_postgres.c ---- */
/* Writes the whole dump as a script for psql. The caller must have loaded d->steps and d->users. */
enum kl_rc kl_dump__postgres(struct kl_dump *d, struct kl_err *err);

#endif

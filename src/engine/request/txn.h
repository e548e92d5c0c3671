/* What the files of transactions share: txn.c (where it runs), txn_allowed.c (what is inside), txn_run.c (its
 * statements), txn_open.c (those that outlive their request).
 *
 * All of it belongs to one request. What may outlive one is the workspace (txn/txn.h): changes, and what was read. */
#ifndef KL_ENGINE_REQUEST_TXN_H
#define KL_ENGINE_REQUEST_TXN_H

#include "engine/request/answers.h"
#include "engine/request/run.h"
#include "engine/jobs/running.h"
#include "engine/txn/txn.h"

#define KL__TXN_READ_NS 5000000 /* that its reads may take on a writer */

/* Where it is; txn.c has the picture and the table of what may follow. */
enum kl__txn_stage {
    KL__STAGE_BOUND,   /* loop: its statements are known */
    KL__STAGE_SHORT,   /* writer: statements and commit, as one command */
    KL__STAGE_READING, /* query pool: it writes nothing */
    KL__STAGE_BESIDE,  /* query pool and writer: statements in a workspace, then its commit */
    KL__STAGE_ENDED,
};

struct kl__txn_table;
struct kl__txn {
    struct kl__run *run;
    enum kl__txn_stage stage;
    struct kl__txn_command command; /* SHORT */
    struct kl__beside beside;       /* BESIDE */
    struct kl__txn_entry entry;     /* in system.transactions while it runs */
    struct kl__txn_table *tables;   /* that it names */
    size_t from, to; /* statements inside: from <= i < to; `to` is COMMIT or ROLLBACK, or one past the last */
    bool implicit;   /* without BEGIN and COMMIT: the request as a whole, or the steps of one statement */
    bool writes, rollback, read_only;
    char id[40];
    struct kl__txn_shard *shards;
    size_t n_shards;
    struct kl__answers answers; /* of one that writes, until it has committed */
    struct kl__workspace *ws;   /* BESIDE, or that of r->open: what it has done; else NULL */
    int64_t unseen_seq;         /* while the steps of one statement run: what they write is at or above it */
    int64_t change;             /* the id of its commit in history; 0: none */
    uint64_t matched;           /* rows that its writes have changed, or found to be so already */
    int64_t read_ns;            /* SHORT: that its reads have taken */
    uint64_t insert_steps;      /* SHORT: that the expressions of its INSERT statements have taken */
};
/* Binds the statements inside, and refuses what a transaction cannot have. run->i is the statement concerned. */
enum kl_rc kl__txn_check(struct kl__txn *x);
void kl__txn_add_shard(struct kl__txn *x, struct kl__shard *shard);
void kl__txn_add_record_shards(struct kl__txn *x); /* of a request with an Idempotency-Key */
/* Runs all statements. w: the writer, or that of the workspace; NULL for reads only. KL_E_END: ROLLBACK. KL_E_COSTLY,
 * KL_E_ARCHIVED: not on this writer, where others wait. */
enum kl_rc kl__txn_run(struct kl__txn *x, struct kl__writer *w, struct kl__worker *q, struct kl_err *err);
/* Whether it changes definitions that a transaction can take back: what a migration contains. */
bool kl__is_definition(const struct kl_plan *p);
bool kl__txn_keeps_rows(const struct kl_table *t); /* USER and SHARED tables, not NULL */

/* Statements from..to of the request; NULL: it has no memory left. */
struct kl__txn *kl__txn_new(struct kl__run *r, size_t from, size_t to);
/* In x->ws: all that its statements name. */
enum kl_rc kl__txn_open_tables(struct kl__txn *x, struct kl_err *err);
/* COMMIT at r->i, of r->open. */
void kl__txn_commit_open(struct kl__run *r, struct kl__workspace *ws, const char *id);
/* It has ended, with r->rc (txn_open.c). */
void kl__open_committed(struct kl__run *r);
/* All statements of a request, of which some change definitions, as one transaction; ends in r->go_on. */
void kl__open_start_whole(struct kl__run *r);

#endif

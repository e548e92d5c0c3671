/* Shared by the files of this folder. */
#ifndef KL_ENGINE_UNDO_INTERNAL_H
#define KL_ENGINE_UNDO_INTERNAL_H

#include "engine/history/history.h"
#include "engine/undo/undo.h"

/* A table that the statement has met, under the rules of today. */
struct kl__undo_table {
    struct kl__undo_table *next;
    uint32_t id;
    struct kl_table *table;     /* NULL: dropped */
    const char *refusal;        /* why the caller may not have its rows; NULL: he may */
    struct kl_undo_rules rules; /* zero with a refusal */
    int64_t rewritten_us;       /* earlier changes cannot be undone here */
    uint64_t n_refused;         /* rows that are left out for one of these two reasons */
    struct kl_guarding guarding;
    struct kl__dml dml; /* SHOW CHANGE uses its `ev` alone */
    struct kl__write write;
    struct kl_bound bound;
    struct kl_val *a, *b; /* room for two rows */
    struct kl_map rows;   /* UNDO: struct kl__undo_row, by primary key, else by the _seq of the first version */
    int64_t first_seq;    /* UNDO: of the oldest change */
};

struct kl__undo_version {
    struct kl_slice bytes; /* empty: there is no row */
    int64_t seq;
};
/* A row that UNDO is about. */
struct kl__undo_row {
    struct kl__undo_row *next; /* in the order of their first changes */
    struct kl__undo_table *of;
    struct kl_slice identity; /* its key in of->rows */
    struct kl_slice key;      /* as JSON; empty: there is none to show */
    /* The newest changes that follow each other without a gap, and the row around them. */
    struct kl__undo_step *steps;
    struct kl__undo_version before, after;
    bool has_gap; /* somebody else's edit lies between those and older ones */
    struct kl__undo_version now;
    bool is_written;     /* `before` takes the place of `now` */
    const char *skipped; /* why it stays as it is; else NULL */
};

/* One UNDO or SHOW CHANGE. */
struct kl__undo {
    const struct kl__undo_call *call;
    const struct kl_cat *cat;
    struct kl__workspace *ws; /* NULL: SHOW CHANGE */
    struct kl__writer *w;
    struct kl_arena arena;    /* lasts for the statement */
    struct kl_arena *scratch; /* is rewound after each row */
    struct kl__undo_table *tables;
    struct kl__undo_row *rows, **last_row;
    struct kl__undo_change *change; /* whose rows are being read */
    size_t n_seen;                  /* for kl__undo_check_stop */
    struct kl_buf json;
    struct kl_err *err;
};

/* ---- changes.c ---- */
void kl__undo_deinit(struct kl__undo *u);
enum kl_rc kl__undo_no_room(struct kl__undo *u);
enum kl_rc kl__undo_check_stop(struct kl__undo *u); /* once a row: deadline and cancellation */
/* Visits the changes that the statement names and the caller may have: those of his own scope, then the shared ones,
 * oldest first in each. KL_E_NOT_FOUND: the change or the token that it names is unknown. */
typedef enum kl_rc kl__undo_visit(struct kl__undo *u, struct kl__history_reader *h, const struct kl__change_record *c);
enum kl_rc kl__undo_each_change(struct kl__undo *u, kl__undo_visit *visit);
enum kl_rc kl__undo_table(struct kl__undo *u, uint32_t id, struct kl__undo_table **ret);
/* Whether an error is the fault of one row, which is left out then. */
bool kl__undo_is_refusal(enum kl_rc rc);
/* Every column as the table has it today, then _seq. KL_E_TYPE: a value does not fit its column's new type. */
enum kl_rc kl__undo_open(
    struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version v, struct kl_val *ret);
enum kl_rc kl__undo_passes(
    struct kl__undo *u, struct kl__undo_table *t, const struct kl_guard *g, const struct kl_val *row, bool *ret);
/* A JSON object of the row, or of its primary key; empty when the table has none. */
enum kl_rc kl__undo_json(struct kl__undo *u, const struct kl_table *t, const struct kl_val *row, bool key_only,
    struct kl_arena *arena, struct kl_slice *ret);
static inline struct kl_val kl__undo_cell(uint8_t type, struct kl_slice s) {
    return s.len > 0 ? kl_val_str(type, s) : kl_val_null(type);
}

/* ---- write_rows.c ---- */
/* Turns a refusal in u->err into the reason why the row is skipped. Other codes are returned. */
enum kl_rc kl__undo_skip(struct kl__undo *u, struct kl__undo_row *r, enum kl_rc rc);
/* Writes the rows that are to be written. Those that a constraint refuses are skipped instead. */
enum kl_rc kl__undo_write_rows(struct kl__undo *u);

#endif

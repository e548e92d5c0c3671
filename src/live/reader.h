/* How a load reads rows and turns them into messages (reader.c), for load_rows.c and load_sets.c. In the query pool. */
#ifndef KL_LIVE_READER_H
#define KL_LIVE_READER_H

#include "live/load.h"

/* Which rows, in the order of _seq. */
struct kl_live__read {
    int64_t after, upto;
    bool tombstones; /* deleted rows too, and rows outside of the filter. Else some of the latter may be left out */
    bool newest_first;
    bool sees_all;        /* rows that the policies hide come too; else they are asked with */
    struct kl_sets *sets; /* these */
};
/* A scan that decodes only what the query needs, into a value for each column of the table. */
struct kl_live__reader {
    struct kl_live__row row; /* the one at hand */
    int64_t origin;          /* _seq of its first version; 0: it is deleted, and only its key is left */
    /* its own */
    struct kl_source *source;
    struct kl_val *slots, *vals;
    int16_t *cols; /* of each slot; the first four are system columns */
    size_t n;
    struct kl_arena_mark mark;
    struct kl_range_values range;
    struct kl_live__evaluation evaluation;
    struct kl_guarding guarding;
};
/* Resets ld->arena. The reader has to be closed after a failure too. */
enum kl_rc kl_live__reader_open(struct kl_live__load *ld, struct kl_live__reader *r, struct kl_live__read read);
enum kl_rc kl_live__reader_next(struct kl_live__load *ld, struct kl_live__reader *r); /* KL_E_END */
void kl_live__reader_close(struct kl_live__reader *r);
/* Whether the row at hand matches the filter. */
enum kl_rc kl_live__reader_test(struct kl_live__load *ld, const struct kl_live__reader *r, bool *ret);

/* Adds the message in ld->text to a list of frames. */
enum kl_rc kl_live__load_add_message(struct kl_live__load *ld, struct kl_live__frames *to, bool answer);
enum kl_live__change { KL_LIVE__NOTHING, KL_LIVE__INSERT, KL_LIVE__UPDATE, KL_LIVE__DELETE_ROW, KL_LIVE__DELETE_KEY };
enum kl_rc kl_live__load_add_change(
    struct kl_live__load *ld, struct kl_live__frames *to, const struct kl_live__row *row, enum kl_live__change change);

/* ---- load_sets.c ---- */
/* Whether the policies keep a resume or a catch-up from telling changes. */
enum kl_rc kl_live__policies_need_resync(struct kl_live__load *ld, bool *ret);
/* One step of the phases LEFT_CHANGED, LEFT and ENTERED. */
enum kl_rc kl_live__load_sets(struct kl_live__load *ld);
/* The _seq after which the last ld->last_rows matching rows follow; *ret stays when there are fewer. */
enum kl_rc kl_live__find_last_rows(struct kl_live__load *ld, int64_t *ret);

#endif

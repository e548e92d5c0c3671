/* A temporary file of rows. It connects a query that pushes its rows into a sink with a reader that pulls them from a
 * source. Used in the query pool. */
#ifndef KL_REQUEST_SPOOL_H
#define KL_REQUEST_SPOOL_H

#include "crypto/file.h"
#include "types/rows.h"

struct kl__spool_options {
    const char *dir;          /* directory of the unnamed file; used only by kl__spool_new */
    bool encrypts;            /* encrypt the file with a random key that exists only in memory */
    struct kl_charge *charge; /* account for the row buffer, or NULL */
    uint64_t *free_bytes;     /* remaining size limit, which several spools may share; must outlive the spool */
};
struct kl__spool {
    struct kl_sink sink;     /* appends rows, whose values must have the types of `cols` */
    struct kl_source source; /* returns the rows after the last one was written; closing it frees the spool */
    struct kl__spool_options options;
    struct kl_crypto_key key;
    struct kl_crypto_writer writer;  /* its descriptor is -1 once the reader has taken it */
    struct kl_crypto_reader *reader; /* NULL until the first read */
    uint64_t size, read_offset;      /* in bytes of plaintext */
    struct kl_buf buffer;            /* rows that have not been written yet, or that were read ahead */
    size_t consumed;                 /* bytes of `buffer` that the source has returned */
    size_t n_cols;
    struct kl_type types[];
};
/* Creates an empty spool. The columns must have types that a table can store. The sink returns KL_E_TOO_LARGE if the
 * rows exceed the size limit, the memory budget or half of the free disk space. */
enum kl_rc kl__spool_new(const struct kl__spool_options *options, const struct kl_sink_col *cols, size_t n,
    struct kl__spool **ret, struct kl_err *err);

#endif

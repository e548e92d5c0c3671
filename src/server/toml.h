/* Parser for the subset of TOML that the configuration file needs:
 *
 *     [section]          # also [section.inner]
 *     name = "text"      # or 'text', without escapes; names may be dotted or quoted
 *     name = 42          # an integer, with optional _ between digits; floats are only recognized
 *     name = true
 *     name = ["a", "b"]  # an array of strings, which may span several lines
 *
 * Dates, multi-line strings and inline tables are rejected with an error that gives the line and column. */
#ifndef KL_SERVER_TOML_H
#define KL_SERVER_TOML_H

#include "base/base.h"

enum kl_toml_type {
    KL_TOML_STRING,
    KL_TOML_INTEGER,
    KL_TOML_FLOAT, /* the value is discarded, because no setting accepts a float */
    KL_TOML_BOOLEAN,
    KL_TOML_ARRAY,
    KL_TOML_TABLE,  /* a [section] header */
    KL_TOML_TABLES, /* a [[section]] header, which no setting uses */
};

struct kl_toml {
    enum kl_toml_type type;
    int line; /* line number, starting at 1 */
    union {
        struct kl_slice text;
        int64_t integer;
        bool boolean;
        struct {
            const struct kl_slice *items;
            size_t n_items;
        };
    };
};

#define KL_TOML_MAX_BYTES (1u << 20)
#define KL_TOML_MAX_ITEMS 256 /* maximum number of items in an array */

/* Called for each section header and each value, with its full dotted path, such as "storage.rocksdb.max_open_files".
 * Both arguments are valid only during the call. Returning an error stops the parser. */
typedef enum kl_rc kl_toml_visit(void *ctx, const char *path, const struct kl_toml *value);

/* Parses `text` and calls `visit` in document order. Returns KL_E_INVALID_INPUT for a syntax error, with the message
 * "line L, column C: ..." and the byte position, KL_E_TOO_LARGE if the input is too long, or the error from `visit`.
 * Thread-safe. */
enum kl_rc kl_toml_parse(struct kl_slice text, kl_toml_visit *visit, void *ctx, struct kl_err *err);

/* Returns the type's name for use in messages, such as "a string". */
const char *kl_toml_type_name(enum kl_toml_type type);

#endif

/* A growable byte buffer with a size limit. A write that exceeds the limit or runs out of memory sets `failed`. The
 * flag stays set and later writes are ignored, so callers check it once at the end. A zeroed buffer is valid, and a
 * limit of 0 means 64 MiB. */
#ifndef KL_BASE_BUF_H
#define KL_BASE_BUF_H

#include "base/budget.h"
#include <stdarg.h>

struct kl_buf {
    char *data;
    size_t len, cap;
    size_t limit;
    bool failed;
    bool borrowed; /* `data` is the caller's memory; see kl_buf_on */
    /* Account in the memory budget (budget.h) that the buffer's memory counts against, or NULL. Set it while the buffer
     * holds little or no memory. */
    struct kl_charge *charge;
};

/* Initializes an empty buffer that may grow to `limit` bytes. */
void kl_buf_init(struct kl_buf *b, size_t limit);
/* Frees the buffer's memory. The buffer keeps its limit and charge, and can be used again. */
void kl_buf_deinit(struct kl_buf *b);
/* Declares a buffer that is freed when it goes out of scope: `kl_auto_buf b = {0};` */
#define kl_auto_buf __attribute__((cleanup(kl_buf_deinit))) struct kl_buf
/* Shrinks the allocation to the length of the contents. */
void kl_buf_fit(struct kl_buf *b);
/* Returns a buffer that uses `size` bytes of the caller's memory, and holds at most size - 1 bytes. It never
 * reallocates, fails when it is full, and must not be deinitialized. */
static inline struct kl_buf kl_buf_on(char *storage, size_t size) {
    return (struct kl_buf){.data = storage, .cap = size - 1, .limit = size - 1, .borrowed = true};
}
void kl_buf_clear(struct kl_buf *b); /* Empties the buffer and clears `failed`, but keeps the allocation. */
/* Ensures that `extra` more bytes fit. Returns false and sets `failed` if that is not possible. */
bool kl_buf_reserve(struct kl_buf *b, size_t extra);
/* Appends n bytes. */
void kl_buf_append(struct kl_buf *b, const void *p, size_t n);
/* Implements the slow path of kl_buf_putc, which grows the buffer. Do not call it directly. */
void kl_buf_putc_slow_(struct kl_buf *b, char c);
/* Appends one byte. */
static inline void kl_buf_putc(struct kl_buf *b, char c) {
    if (b->len < b->cap) {
        b->data[b->len++] = c;
    } else {
        kl_buf_putc_slow_(b, c);
    }
}

/* Appends a C string without its terminating NUL. */
void kl_buf_puts(struct kl_buf *b, const char *s);
/* Appends the bytes of a slice. */
static inline void kl_buf_slice(struct kl_buf *b, struct kl_slice s) { kl_buf_append(b, s.ptr, s.len); }
/* Appends text formatted as by printf. */
void kl_buf_printf(struct kl_buf *b, const char *fmt, ...) KL_PRINTF(2, 3);
/* Appends text formatted as by vprintf. */
void kl_buf_vprintf(struct kl_buf *b, const char *fmt, va_list ap);
void kl_buf_i64(struct kl_buf *b, int64_t v); /* Appends a signed integer in decimal. This is faster than printf. */
/* Appends an unsigned integer in decimal. */
void kl_buf_u64(struct kl_buf *b, uint64_t v);
/* Returns the contents as a slice, which is valid until the buffer is modified. */
static inline struct kl_slice kl_buf_view(const struct kl_buf *b) { return kl_slice(b->data, b->len); }

/* Appends one byte, given as an unsigned integer. */
void kl_buf_u8(struct kl_buf *b, uint8_t v);
/* Appends a 16-bit integer in little-endian byte order. */
void kl_buf_le16(struct kl_buf *b, uint16_t v);
/* Appends a 32-bit integer in little-endian byte order. */
void kl_buf_le32(struct kl_buf *b, uint32_t v);
/* Appends a 64-bit integer in little-endian byte order. */
void kl_buf_le64(struct kl_buf *b, uint64_t v);
/* Appends a 16-bit integer in big-endian byte order. */
void kl_buf_be16(struct kl_buf *b, uint16_t v);
/* Appends a 32-bit integer in big-endian byte order. */
void kl_buf_be32(struct kl_buf *b, uint32_t v);
/* Appends a 64-bit integer in big-endian byte order. */
void kl_buf_be64(struct kl_buf *b, uint64_t v);
void kl_buf_varint(struct kl_buf *b, uint64_t v); /* Appends a variable-length integer (unsigned LEB128). */
/* Appends a length-prefixed string: the length as a varint, followed by the bytes. */
void kl_buf_lstr(struct kl_buf *b, struct kl_slice s);

/* A cursor that decodes the binary encodings of kl_buf. A read past the end sets `failed`, and from then on all reads
 * return zero or an empty slice. */
struct kl_reader {
    const char *ptr, *end;
    bool failed;
};
/* Positions the reader at the start of `s`, which it borrows. */
void kl_reader_init(struct kl_reader *r, struct kl_slice s);
/* Reads one byte. */
uint8_t kl_read_u8(struct kl_reader *r);
/* Reads a little-endian 16-bit integer. */
uint16_t kl_read_le16(struct kl_reader *r);
/* Reads a little-endian 32-bit integer. */
uint32_t kl_read_le32(struct kl_reader *r);
/* Reads a little-endian 64-bit integer. */
uint64_t kl_read_le64(struct kl_reader *r);
/* Reads a big-endian 16-bit integer. */
uint16_t kl_read_be16(struct kl_reader *r);
/* Reads a big-endian 32-bit integer. */
uint32_t kl_read_be32(struct kl_reader *r);
/* Reads a big-endian 64-bit integer. */
uint64_t kl_read_be64(struct kl_reader *r);
/* Reads a variable-length integer (unsigned LEB128). Sets `failed` if the encoding is invalid. */
uint64_t kl_read_varint(struct kl_reader *r);
/* Reads a length-prefixed string. The result points into the input. */
struct kl_slice kl_read_lstr(struct kl_reader *r);
/* Reads n bytes. The result points into the input. */
struct kl_slice kl_read_bytes(struct kl_reader *r, size_t n);

/* ---- JSON output ---- */
/* Appends a quoted and escaped JSON string. Invalid UTF-8 is replaced with U+FFFD. */
void kl_json_str(struct kl_buf *b, struct kl_slice s);
/* Appends the shortest JSON number that parses back to the same double. NaN and infinities are written as strings. */
void kl_json_double(struct kl_buf *b, double v);
/* Appends a float in the style of kl_json_double, with the shortest text that parses back to the same float. */
void kl_json_float(struct kl_buf *b, float v);

#endif

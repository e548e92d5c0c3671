/* A minimal reader for Thrift's compact protocol; see internal.h. */
#include "parquet/internal.h"

#define DEPTH_MAX 16

/* Reads the next field header into *f. Returns false at the end of the struct or on malformed input. */
static bool next_field(struct kl_reader *r, struct kl_thrift_field *f) {
    uint8_t head = kl_read_u8(r);
    f->type = head & 15;
    if (f->type == 0 || r->failed) {
        return false;
    }
    uint64_t number = head >> 4 ? 0 : kl_read_varint(r);
    f->id = head >> 4 ? f->id + (head >> 4) : (unsigned)(number >> 1);
    return !r->failed;
}

uint64_t kl_thrift__list(struct kl_reader *r, unsigned *ret_type) {
    uint8_t head = kl_read_u8(r);
    *ret_type = head & 15;
    return head >> 4 == 15 ? kl_read_varint(r) : head >> 4;
}

uint64_t kl_thrift__size(struct kl_reader *r) {
    uint64_t zigzag = kl_read_varint(r);
    r->failed = r->failed || zigzag & 1;
    return zigzag >> 1;
}

static void skip(struct kl_reader *r, unsigned type, unsigned depth);

static void skip_list(struct kl_reader *r, unsigned depth) {
    unsigned type;
    for (uint64_t n = kl_thrift__list(r, &type); n > 0 && !r->failed; n--) {
        if (type <= KL_THRIFT_FALSE) {
            /* a boolean takes one byte in a list; in a struct, it is part of the field header */
            kl_read_u8(r);
        } else {
            skip(r, type, depth);
        }
    }
}

/* Skips one value recursively. Marks the reader as failed for an unsupported type or if the nesting reaches
 * DEPTH_MAX. */
static void skip(struct kl_reader *r, unsigned type, unsigned depth) {
    struct kl_thrift_field f = {0};
    switch (depth < DEPTH_MAX ? type : 0) {
    case KL_THRIFT_TRUE:
    case KL_THRIFT_FALSE:
        return;
    case KL_THRIFT_BYTE:
        kl_read_u8(r);
        return;
    case KL_THRIFT_I16:
    case KL_THRIFT_I32:
    case KL_THRIFT_I64:
        kl_read_varint(r);
        return;
    case KL_THRIFT_DOUBLE:
        kl_read_le64(r);
        return;
    case KL_THRIFT_BINARY:
        kl_read_lstr(r);
        return;
    case KL_THRIFT_LIST:
    case KL_THRIFT_SET:
        skip_list(r, depth + 1);
        return;
    case KL_THRIFT_STRUCT:
        while (next_field(r, &f)) {
            skip(r, f.type, depth + 1);
        }
        return;
    default: /* includes maps, which Parquet does not use */
        r->failed = true;
        return;
    }
}

void kl_thrift__skip(struct kl_reader *r, unsigned type) { skip(r, type, 0); }

void kl_thrift__enter(struct kl_reader *r, struct kl_thrift_field *at, unsigned id, unsigned type) {
    while (next_field(r, at)) {
        if (at->id == id && at->type == type) {
            return;
        }
        skip(r, at->type, 0);
    }
    r->failed = true;
}

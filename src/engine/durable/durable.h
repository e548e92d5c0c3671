/* Durable streams: named sequences of appends that belong to one user, and that readers join at any offset
 * (docs/streams.md). The protocol's words are net/'s; its rules are here.
 *
 * A write is a command of the user's shard, so it is acknowledged, replicated and erased as a row is. A read looks at
 * this server's store. A reader at the tail holds an offset and nothing else, and is woken after the next commit. */
#ifndef KL_ENGINE_DURABLE_DURABLE_H
#define KL_ENGINE_DURABLE_DURABLE_H

#include "engine/shard/shard.h"

#define KL_DURABLE_PATH_MAX 512 /* bytes, like the next two */
#define KL_DURABLE_TYPE_MAX 128
#define KL_DURABLE_NAME_MAX 256                /* of a Stream-Seq and a Producer-Id */
#define KL_DURABLE_TTL_MAX INT64_C(3153600000) /* seconds: a hundred years */
#define KL_DURABLE_INTO "into/"                /* paths of streams that become a row */

/* A position between two appends. Its text is both numbers with 16 digits, and '_' between them. */
struct kl_durable_offset {
    uint64_t appends, bytes; /* before it */
};
#define KL_DURABLE_OFFSET_BYTES 34
bool kl_durable_offset_parse(struct kl_slice text, struct kl_durable_offset *ret);
const char *kl_durable_offset_text(struct kl_durable_offset at, char ret[KL_DURABLE_OFFSET_BYTES]);
static inline bool kl_durable_offset_eq(struct kl_durable_offset a, struct kl_durable_offset b) {
    return a.appends == b.appends && a.bytes == b.bytes;
}

/* For a stream below into/: enough state to check the next append against the column without reading the content. */
struct kl_durable_progress {
    uint64_t type;       /* of the column against which all appends were checked; KL_T_NULL if they were not */
    uint64_t characters; /* in the content so far */
    char context[256];   /* a short string that has the same valid continuations as the content */
};

/* The record of a stream. */
struct kl_durable_stream {
    uint64_t id; /* random: a new stream at the same path has another one */
    int64_t created_us, used_us;
    int64_t ttl_s;      /* it ends that long after used_us; -1: not so */
    int64_t expires_us; /* 0: at no fixed time */
    bool ttl_given;     /* by its creator; else ttl_s is the server's */
    bool closed;
    bool deleted; /* and kept for its forks */
    struct kl_durable_offset tail;
    struct kl_durable_offset base; /* of a fork: the appends before it are its source's */
    uint64_t sub_offset;           /* of a fork: bytes or messages that it took of the source's next append */
    uint64_t depth;                /* sources above it */
    uint64_t forks, producers;
    uint64_t cost; /* bytes that it counts against its user's limit */
    char content_type[KL_DURABLE_TYPE_MAX + 1];
    char source[KL_DURABLE_PATH_MAX + 1];   /* empty: it is no fork */
    char last_seq[KL_DURABLE_NAME_MAX + 1]; /* Stream-Seq */
    char agent[KL_AGENT_ID_BYTES + 1];      /* the token that has made it and has written all of it; or empty */
    struct kl_durable_progress progress;
};
bool kl_durable_is_json(const char *content_type); /* its appends are arrays of messages */
bool kl_durable_is_text(const char *content_type); /* JSON too */
static inline bool kl_durable_is_into(const char *path) {
    return strncmp(path, KL_DURABLE_INTO, sizeof(KL_DURABLE_INTO) - 1) == 0;
}

/* Why a call has ended with KL_E_DECLINED. The error has a sentence for the client. */
enum kl_durable_refusal {
    KL_DURABLE_INVALID,
    KL_DURABLE_MISSING,
    KL_DURABLE_GONE, /* deleted or expired, and kept for its forks */
    KL_DURABLE_CONFLICT,
    KL_DURABLE_CLOSED,
    KL_DURABLE_STALE_EPOCH,
    KL_DURABLE_SEQ_GAP,
    KL_DURABLE_TOO_LARGE,
    KL_DURABLE_QUOTA,
    KL_DURABLE_NEEDS_ROW, /* it would close a stream below into/: see request/stream_row.h */
};

const struct kl_durable_options *kl_durable_options(const struct kl_engine *e);

/* ---- writing (write.c) ---- */
struct kl_durable_producer {
    struct kl_slice id; /* empty: none */
    uint64_t epoch, seq;
};
struct kl_durable_write {
    /* in; all of it stays until `done` */
    enum { KL_DURABLE_CREATE, KL_DURABLE_APPEND, KL_DURABLE_DELETE } kind;
    const struct kl_session *session;
    int64_t begun_ns; /* when the session was known to hold */
    const char *path;
    const char *content_type; /* empty: not said */
    struct kl_slice body;
    struct kl_slice messages;       /* the body as a JSON array; ptr is NULL if it is invalid or not parsed */
    const struct kl_column *column; /* below into/: the type and declaration of the target; else NULL */
    bool close;
    struct kl_slice seq; /* APPEND, like the next; empty: none */
    struct kl_durable_producer producer;
    int64_t ttl_s, expires_us; /* CREATE, like the rest; -1 and 0: not said */
    const char *source;        /* NULL: it is no fork */
    bool has_base;             /* else a fork begins at its source's tail */
    struct kl_durable_offset base;
    uint64_t sub_offset;
    void (*done)(struct kl_durable_write *x); /* on the loop, once; may run within kl_durable_write */
    /* out */
    enum kl_rc rc;
    struct kl_err err;
    enum kl_durable_refusal refusal;
    bool repeated;                    /* it had been done before */
    struct kl_durable_stream stream;  /* afterwards; also with KL_DURABLE_CLOSED */
    struct kl_durable_producer known; /* the producer's epoch, and the number that it has to send next */
};
/* Sets x->messages from x->body. Takes as long as the body is; any thread. False: the arena is full. */
bool kl_durable_find_messages(struct kl_durable_write *x, struct kl_arena *arena);
void kl_durable_write(struct kl_engine_loop *l, struct kl_durable_write *x, struct kl_arena *arena);

/* ---- reading (read.c) ---- */
struct kl_durable_read {
    /* in */
    const struct kl_session *session;
    const char *path;
    uint64_t id; /* of the stream that is meant; 0: the one that is there */
    struct kl_durable_offset from;
    bool from_tail;        /* in place of `from` */
    bool is_use;           /* the stream's time to live begins anew */
    bool whole_characters; /* of text: an append that ends inside a UTF-8 character waits for the next one */
    size_t page_bytes;     /* no further append is read once there are so many */
    uint64_t page_appends; /* the same for appends; 0: no limit of the caller's */
    /* out */
    enum kl_durable_refusal refusal;
    struct kl_durable_stream stream;
    struct kl_durable_offset next; /* behind what was read */
    uint64_t stamp;                /* for kl_durable_wait */
};
/* Appends a page: bytes, or one JSON array. KL_E_COSTLY unless may_wait: it is too long for a loop. */
enum kl_rc kl_durable_read(
    struct kl_engine *e, struct kl_durable_read *x, bool may_wait, struct kl_buf *out, struct kl_err *err);

/* ---- readers that wait (readers.c); any thread ---- */
/* One more live reader of the user. False: there are too many. */
bool kl_durable_enter(struct kl_engine *e, struct kl_slice user);
void kl_durable_leave(struct kl_engine *e, struct kl_slice user);
struct kl_durable_waiter {
    struct kl_task task; /* posted to `loop`, once for each kl_durable_wait */
    struct kl_loop *loop;
    /* guarded by the readers' lock */
    struct kl_durable_waiter *prev, *next;
    uint64_t hash;
    bool waits;
};
/* Until the stream may be other than `read` has found it. */
void kl_durable_wait(struct kl_engine *e, struct kl_durable_waiter *w, const struct kl_durable_read *read);
void kl_durable_interrupt(struct kl_engine *e, struct kl_durable_waiter *w); /* no effect unless it waits */

#endif

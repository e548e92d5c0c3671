/* The JSON writers for the types in api/messages.def. Each field expands to one call with constant arguments, which the
 * compiler reduces to the two or three appends that are needed. */
#include "messages/messages.h"

#include "base/text.h"

enum presence { ALWAYS, MAYBE, NULLABLE };

/* Appends a member name. `name` has the form ,"name": and its comma is skipped for the first member. */
static inline void put_name(struct kl_buf *out, bool *first, struct kl_slice name) {
    kl_buf_append(out, name.ptr + *first, name.len - *first);
    *first = false;
}

/* Starts a member, and returns true if the caller must write its value. An empty MAYBE field is omitted, and an empty
 * NULLABLE field is written as null. */
static inline bool begin(struct kl_buf *out, bool *first, struct kl_slice name, enum presence presence, bool empty) {
    if (presence == MAYBE && empty) {
        return false;
    }
    put_name(out, first, name);
    if (presence == NULLABLE && empty) {
        kl_buf_slice(out, KL_S("null"));
        return false;
    }
    return true;
}

static inline void put_bool(struct kl_buf *out, bool v) { kl_buf_slice(out, v ? KL_S("true") : KL_S("false")); }

static void put_fraction(struct kl_buf *out, int64_t thousandths) {
    uint64_t v = (uint64_t)KL_MAX(thousandths, 0);
    char fraction[4] = {'.', (char)('0' + v / 100 % 10), (char)('0' + v / 10 % 10), (char)('0' + v % 10)};
    kl_buf_u64(out, v / 1000);
    kl_buf_append(out, fraction, 4);
}

static void put_seq(struct kl_buf *out, int64_t seq) {
    kl_buf_putc(out, '"');
    kl_buf_i64(out, seq);
    kl_buf_putc(out, '"');
}

static void put_time(struct kl_buf *out, int64_t wall_us) {
    kl_buf_putc(out, '"');
    kl_rfc3339(out, wall_us);
    kl_buf_putc(out, '"');
}

static void put_base64(struct kl_buf *out, struct kl_slice bytes) {
    kl_buf_putc(out, '"');
    kl_base64_encode(out, bytes, false);
    kl_buf_putc(out, '"');
}

static void put_whole(struct kl_buf *out, const struct kl_msg_whole *v) {
    if (v->from_text) {
        put_seq(out, v->value);
    } else {
        kl_buf_i64(out, v->value);
    }
}

/* Appends the members of a JSON object to the current object. `object` may be incomplete if its source buffer ran out
 * of memory, which the owner of that buffer checks. */
static void put_rest(struct kl_buf *out, struct kl_slice object) {
    if (object.len > 2) {
        kl_buf_putc(out, ',');
        kl_buf_append(out, object.ptr + 1, object.len - 2);
    }
}

#define NAME(name) KL_S(",\"" #name "\":")
#define PUT(name, presence, empty, call)                                                                               \
    if (begin(out, &first, NAME(name), presence, empty)) {                                                             \
        call;                                                                                                          \
    }

#define KL_STRUCT(type, doc)                                                                                           \
    void kl_msg_put_##type(struct kl_buf *out, const struct kl_msg_##type *m) {                                        \
        bool first = true;                                                                                             \
        (void)m;                                                                                                       \
        kl_buf_putc(out, '{');
#define KL_END(type)                                                                                                   \
    (void)first;                                                                                                       \
    kl_buf_putc(out, '}');                                                                                             \
    }
#define KL_TAG(name, value) put_name(out, &first, KL_S(",\"" #name "\":\"" value "\""));
#define KL_TEXT(name, presence, doc) PUT(name, presence, !m->name.len, kl_json_str(out, m->name))
#define KL_SHORT(name, presence, max, doc) KL_TEXT(name, presence, doc)
#define KL_BASE64(name, presence, doc) PUT(name, presence, !m->name.len, put_base64(out, m->name))
#define KL_CHOICE(name, presence, choices, doc) PUT(name, presence, !m->name, kl_json_str(out, kl_slice_str(m->name)))
#define KL_BOOL(name, presence, doc) PUT(name, presence, !m->name, put_bool(out, m->name))
#define KL_INT(name, presence, doc) PUT(name, presence, !m->name, kl_buf_i64(out, m->name))
#define KL_FRACTION(name, presence, doc) PUT(name, presence, !m->name, put_fraction(out, m->name))
#define KL_SEQ(name, presence, doc) PUT(name, presence, m->name <= 0, put_seq(out, m->name))
#define KL_TIME(name, presence, doc) PUT(name, presence, !m->name, put_time(out, m->name))
#define KL_WHOLE(name, typescript, doc) PUT(name, MAYBE, !m->name.present, put_whole(out, &m->name))
#define KL_PARAMS(name, doc) PUT(name, MAYBE, !m->name.json.len, kl_buf_slice(out, m->name.json))
#define KL_JSON(name, presence, typescript, doc) PUT(name, presence, !m->name.len, kl_buf_slice(out, m->name))
#define KL_OBJECT(name, presence, type, doc) PUT(name, presence, !m->name, kl_msg_put_##type(out, m->name))
#define KL_LIST(name, presence, type, doc)                                                                             \
    if (begin(out, &first, NAME(name), presence, !m->n_##name)) {                                                      \
        kl_buf_putc(out, '[');                                                                                         \
        for (size_t i = 0; i < m->n_##name; i++) {                                                                     \
            kl_buf_slice(out, i ? KL_S(",") : KL_S(""));                                                               \
            kl_msg_put_##type(out, &m->name[i]);                                                                       \
        }                                                                                                              \
        kl_buf_putc(out, ']');                                                                                         \
    }
#define KL_STREAM(owner, name, typescript, doc)                                                                        \
    put_name(out, &first, KL_S(",\"" #name "\":["));                                                                   \
    }                                                                                                                  \
    void kl_msg_put_##owner##_after_##name(struct kl_buf *out, const struct kl_msg_##owner *m) {                       \
        bool first = false;                                                                                            \
        (void)m;                                                                                                       \
        kl_buf_putc(out, ']');
#define KL_REST(type, doc) put_rest(out, m->rest);
#include "../../api/messages.def"

static void put_flags(struct kl_buf *out, uint8_t flags) {
    static const char *const names[] = {"\"pk\"", "\"nn\"", "\"uq\""}; /* in the order of enum kl_col_flag */
    char separator = '[';
    for (unsigned i = 0; i < KL_LEN(names); i++) {
        if (flags & 1u << i) {
            kl_buf_putc(out, separator);
            kl_buf_puts(out, names[i]);
            separator = ',';
        }
    }
    kl_buf_puts(out, separator == ',' ? "]" : "");
}

void kl_msg_put_columns(struct kl_buf *out, const struct kl_sink_col *cols, size_t n) {
    char type_storage[96], flags_storage[32];
    for (size_t i = 0; i < n; i++) {
        struct kl_buf type = kl_buf_on(type_storage, sizeof(type_storage)),
                      flags = kl_buf_on(flags_storage, sizeof(flags_storage));
        kl_type_json_name(cols[i].type, &type);
        put_flags(&flags, cols[i].flags);
        KL_ASSERT(!type.failed && !flags.failed);
        kl_buf_slice(out, i ? KL_S(",") : KL_S(""));
        kl_msg_put_column(out, &(struct kl_msg_column){.name = cols[i].name,
                                   .data_type = kl_buf_view(&type),
                                   .index = (int64_t)i,
                                   .flags = kl_buf_view(&flags),
                                   .hidden = cols[i].flags & KL_COL_HIDDEN});
    }
}

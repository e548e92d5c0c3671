/* Incremental parser for multipart/form-data bodies. Parts are separated by "--boundary" lines, and each has headers,
 * an empty line and content. Input that cannot be parsed yet, such as a partial boundary or incomplete headers, waits
 * in `rest`. Content is passed to the callback as it arrives. */
#include "net/parts/parts.h"

#define HEAD_MAX ((size_t)16 << 10) /* maximum size of one part's headers */
#define LINE_MAX_BYTES 1000
/* Limit on the buffer of unparsed input; larger than any single input to kl_multipart_feed. */
#define REST_MAX ((size_t)256 << 20)

static enum kl_rc bad(struct kl_err *err, const char *reason) {
    return kl_fail(err, KL_E_INVALID_INPUT, "invalid multipart payload: %s", reason);
}

static const char *find(struct kl_slice in, struct kl_slice needle) {
    return in.len ? memmem(in.ptr, in.len, needle.ptr, needle.len) : NULL;
}

static struct kl_slice up_to(struct kl_slice s, const char *end) { return kl_slice(s.ptr, (size_t)(end - s.ptr)); }

/* ---- headers ---- */

/* Appends a quoted parameter value without its escapes. Browsers escape only quotes and line breaks, as %22, %0D and
 * %0A; curl writes \" and \\. */
static void put_unescaped(struct kl_slice quoted, struct kl_buf *out) {
    static const struct {
        struct kl_slice from;
        char to;
    } escapes[] = {
        {KL_S("%22"), '"'}, {KL_S("%0D"), '\r'}, {KL_S("%0A"), '\n'}, {KL_S("\\\""), '"'}, {KL_S("\\\\"), '\\'}};
    while (quoted.len > 0) {
        size_t i = 0;
        while (i < KL_LEN(escapes) && !kl_slice_starts_with(quoted, escapes[i].from)) {
            i++;
        }
        kl_buf_putc(out, i < KL_LEN(escapes) ? escapes[i].to : quoted.ptr[0]);
        quoted = kl_slice_from(quoted, i < KL_LEN(escapes) ? escapes[i].from.len : 1);
    }
}

/* Removes one `name=value` parameter, whose value may be quoted, from the front of *rest. Returns false if none is
 * left. */
static bool next_param(struct kl_slice *rest, struct kl_slice *ret_name, struct kl_slice *ret_value, bool *ret_quoted) {
    const char *equals = rest->len ? memchr(rest->ptr, '=', rest->len) : NULL;
    if (!equals) {
        return false;
    }
    *ret_name = kl_slice_trim(up_to(*rest, equals));
    *rest = kl_slice_from(*rest, (size_t)(equals + 1 - rest->ptr));
    *ret_quoted = rest->len > 0 && rest->ptr[0] == '"';
    size_t from = *ret_quoted, to = from;
    while (to < rest->len && rest->ptr[to] != (*ret_quoted ? '"' : ';')) {
        bool escape = *ret_quoted && rest->ptr[to] == '\\' && to + 1 < rest->len;
        to += escape && (rest->ptr[to + 1] == '"' || rest->ptr[to + 1] == '\\') ? 2 : 1;
    }
    *ret_value = kl_slice(rest->ptr + from, to - from);
    const char *next = to < rest->len ? memchr(rest->ptr + to, ';', rest->len - to) : NULL;
    *rest = next ? kl_slice_from(*rest, (size_t)(next + 1 - rest->ptr)) : KL_SLICE_NONE;
    return true;
}

/* Decodes an extended parameter value, as in filename*=UTF-8'en'a%20b. The language may be empty. */
static void put_extended(struct kl_slice text, struct kl_buf *out) {
    for (int i = 0; i < 2; i++) {
        const char *quote = find(text, KL_S("'"));
        text = quote ? kl_slice_from(text, (size_t)(quote + 1 - text.ptr)) : text;
    }
    for (size_t i = 0; i < text.len; i++) { /* unlike in a query string, '+' is not a space */
        bool escape = text.ptr[i] == '%' && text.len - i > 2 && kl_hex_decode(out, kl_slice(text.ptr + i + 1, 2));
        if (!escape) {
            kl_buf_putc(out, text.ptr[i]);
        }
        i += escape ? 2 : 0;
    }
}

/* Reads the name and the filename of a part from its Content-Disposition value. filename* takes precedence over
 * filename. */
static void read_disposition(struct kl_multipart *m, struct kl_slice value) {
    struct kl_slice name, text;
    bool quoted;
    const char *first = memchr(value.ptr, ';', value.len);
    struct kl_slice rest = first ? kl_slice_from(value, (size_t)(first + 1 - value.ptr)) : KL_SLICE_NONE;
    while (next_param(&rest, &name, &text, &quoted)) {
        bool extended = kl_slice_ieq_str(name, "filename*");
        struct kl_buf *out;
        if (kl_slice_ieq_str(name, "name")) {
            out = &m->name;
        } else if (extended || (kl_slice_ieq_str(name, "filename") && !m->extended)) {
            out = &m->filename;
        } else {
            continue;
        }
        kl_buf_clear(out);
        m->is_file = m->is_file || out == &m->filename;
        m->extended = m->extended || extended;
        if (extended) {
            put_extended(text, out);
        } else if (quoted) {
            put_unescaped(text, out);
        } else {
            kl_buf_slice(out, kl_slice_trim(text));
        }
    }
}

static void read_header(struct kl_multipart *m, struct kl_slice line) {
    const char *colon = line.len ? memchr(line.ptr, ':', line.len) : NULL;
    if (!colon) {
        return;
    }
    struct kl_slice key = kl_slice_trim(up_to(line, colon));
    struct kl_slice value = kl_slice_trim(kl_slice_from(line, (size_t)(colon + 1 - line.ptr)));
    if (kl_slice_ieq_str(key, "content-disposition") && kl_media_type_is(value, "form-data")) {
        read_disposition(m, value);
    } else if (kl_slice_ieq_str(key, "content-type")) {
        m->type = value;
    }
}

/* Parses the headers of a part and calls the `begin` callback. Fails if a text part has no name. */
static enum kl_rc begin_part(struct kl_multipart *m, struct kl_slice head, struct kl_err *err) {
    kl_buf_clear(&m->name);
    kl_buf_clear(&m->filename);
    m->type = KL_SLICE_NONE;
    m->is_file = m->extended = false;
    while (head.len > 0) {
        const char *eol = find(head, KL_S("\r\n"));
        read_header(m, up_to(head, eol));
        head = kl_slice_from(head, (size_t)(eol + 2 - head.ptr));
    }
    if (!m->name.len && !m->is_file) {
        return bad(err, "a part has no name");
    }
    const struct kl_multipart_head h = {.name = kl_buf_view(&m->name),
        .filename = kl_buf_view(&m->filename),
        .type = m->type,
        .file = m->is_file || kl_slice_starts_with(kl_buf_view(&m->name), KL_S("file:"))};
    return m->ops->begin(m->ctx, &h, err);
}

/* ---- parser steps: each consumes input from the front, and sets *more if another step can follow ---- */

static enum kl_rc parse_content(struct kl_multipart *m, struct kl_slice *in, bool *more, struct kl_err *err) {
    struct kl_slice mark = kl_slice(m->mark, m->mark_len);
    const char *found = find(*in, mark);
    struct kl_slice content = found ? up_to(*in, found) : kl_slice(in->ptr, in->len - KL_MIN(in->len, mark.len - 1));
    bool inside = m->state == KL_MULTIPART_CONTENT;
    *more = found != NULL;
    *in = kl_slice_from(*in, content.len + (found ? mark.len : 0));
    if (inside && content.len) {
        KL_TRY(m->ops->data(m->ctx, content, err));
    }
    if (found) {
        m->state = KL_MULTIPART_LINE;
    }
    return found && inside ? m->ops->end(m->ctx, err) : KL_OK;
}

/* Parses the rest of a boundary line, which is either "--" for the end of the body, or optional whitespace and CRLF. */
static enum kl_rc parse_boundary_line(struct kl_multipart *m, struct kl_slice *in, bool *more, struct kl_err *err) {
    *more = in->len >= 2;
    if (kl_slice_starts_with(*in, KL_S("--"))) {
        m->state = KL_MULTIPART_ENDED;
    } else if (*more) {
        const char *eol = find(*in, KL_S("\r\n"));
        size_t len = eol ? (size_t)(eol - in->ptr) : in->len;
        if (len > LINE_MAX_BYTES || kl_slice_trim(kl_slice(in->ptr, len)).len) {
            return bad(err, "malformed boundary line");
        }
        *more = eol != NULL;
        m->state = eol ? KL_MULTIPART_HEAD : m->state;
        *in = eol ? kl_slice_from(*in, len + 2) : *in;
    }
    return KL_OK;
}

static enum kl_rc parse_head(struct kl_multipart *m, struct kl_slice *in, bool *more, struct kl_err *err) {
    const char *end = kl_slice_starts_with(*in, KL_S("\r\n")) ? in->ptr - 2 : find(*in, KL_S("\r\n\r\n"));
    *more = end != NULL;
    if ((end ? (size_t)(end + 2 - in->ptr) : in->len) > HEAD_MAX) {
        return bad(err, "the headers of a part are too long");
    }
    if (!end) {
        return KL_OK;
    }
    struct kl_slice head = end < in->ptr ? KL_SLICE_NONE : kl_slice(in->ptr, (size_t)(end + 2 - in->ptr));
    *in = kl_slice_from(*in, (size_t)(end + 4 - in->ptr));
    m->state = KL_MULTIPART_CONTENT;
    return begin_part(m, head, err);
}

/* Runs parser steps until more input is needed or the body has ended. */
static enum kl_rc parse_input(struct kl_multipart *m, struct kl_slice *in, struct kl_err *err) {
    bool more = true;
    while (more && m->state != KL_MULTIPART_ENDED) {
        switch (m->state) {
        case KL_MULTIPART_LINE:
            KL_TRY(parse_boundary_line(m, in, &more, err));
            break;
        case KL_MULTIPART_HEAD:
            KL_TRY(parse_head(m, in, &more, err));
            break;
        default:
            KL_TRY(parse_content(m, in, &more, err));
        }
    }
    return KL_OK;
}

/* ---- public functions ---- */

enum kl_rc kl_multipart_init(struct kl_multipart *m, struct kl_slice boundary, const struct kl_multipart_ops *ops,
    void *ctx, struct kl_err *err) {
    *m = (struct kl_multipart){.ops = ops, .ctx = ctx, .rest.limit = REST_MAX, .mark = "\r\n--"};
    if (boundary.len < 1 || boundary.len > KL_BOUNDARY_MAX) {
        return bad(err, "no boundary");
    }
    memcpy(m->mark + 4, boundary.ptr, boundary.len);
    m->mark_len = boundary.len + 4;
    kl_buf_puts(&m->rest, "\r\n"); /* lets the first boundary match at the very start of the body */
    return KL_OK;
}

void kl_multipart_deinit(struct kl_multipart *m) {
    kl_buf_deinit(&m->rest);
    kl_buf_deinit(&m->name);
    kl_buf_deinit(&m->filename);
}

enum kl_rc kl_multipart_feed(struct kl_multipart *m, struct kl_slice bytes, struct kl_err *err) {
    if (m->state == KL_MULTIPART_ENDED) {
        return KL_OK;
    }
    kl_buf_slice(&m->rest, bytes);
    struct kl_slice in = kl_buf_view(&m->rest);
    KL_TRY_ALLOC(!m->rest.failed, err);
    KL_TRY(parse_input(m, &in, err));
    memmove(m->rest.data, in.ptr, in.len);
    m->rest.len = in.len;
    return KL_OK;
}

enum kl_rc kl_multipart_end(const struct kl_multipart *m, struct kl_err *err) {
    if (m->state == KL_MULTIPART_ENDED) {
        return KL_OK;
    }
    return bad(err, m->state == KL_MULTIPART_START ? "the boundary is missing" : "the closing boundary is missing");
}

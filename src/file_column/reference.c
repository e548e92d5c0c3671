/* The JSON references that rows store, and the names under which files are stored and requested. */
#include "file_column/file_column.h"

#include "base/json.h"

#define SLUG_MAX 50
#define EXTENSION_MAX 10

void kl_file_column_put_reference(const struct kl_file_column_record *f, struct kl_buf *out) {
    kl_buf_puts(out, "{\"id\":\"");
    kl_buf_i64(out, f->id);
    kl_buf_puts(out, "\",\"sub\":");
    kl_json_str(out, f->sub);
    kl_buf_puts(out, ",\"name\":");
    kl_json_str(out, f->name);
    kl_buf_puts(out, ",\"size\":");
    kl_buf_u64(out, f->size);
    kl_buf_puts(out, ",\"mime\":");
    kl_json_str(out, f->mime);
    kl_buf_puts(out, ",\"sha256\":\"");
    kl_hex_encode(out, kl_slice(f->sha256, sizeof(f->sha256)));
    kl_buf_puts(out, "\"}");
}

static bool read_id(struct kl_slice digits, int64_t *ret) {
    for (size_t i = 0; i < digits.len; i++) {
        if (digits.ptr[i] < '0' || digits.ptr[i] > '9') {
            return false;
        }
    }
    return kl_parse_i64(digits, ret) && *ret > 0;
}

bool kl_file_column_reference_id(struct kl_slice json, int64_t *ret) {
    struct kl_slice id = kl_json_kind(json) == KL_JSON_OBJECT ? kl_json_member(json, KL_S("id")) : KL_SLICE_NONE;
    bool quoted = kl_json_kind(id) == KL_JSON_STRING;
    id = kl_slice_trim(id);
    return id.len > 0 && read_id(quoted ? kl_slice(id.ptr + 1, id.len - 2) : id, ret);
}

bool kl_file_column_value_id(uint8_t type, const struct kl_val *v, int64_t *ret) {
    if (!kl_type_is_reference(type) || v->null) {
        return false;
    }
    if (type == KL_T_DOCUMENT) {
        return kl_document_id(kl_val_slice(v), ret);
    }
    return kl_file_column_reference_id(kl_val_slice(v), ret) && *ret < KL_DOCUMENT_ID_MIN;
}

/* ---- stored names ---- */

static bool is_alphanumeric(char c) {
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static char lower(char c) { return c >= 'A' && c <= 'Z' ? (char)(c + 32) : c; }

/* Returns the part of a name after the last slash or backslash. */
static struct kl_slice base_name(struct kl_slice name) {
    size_t from = name.len;
    while (from > 0 && name.ptr[from - 1] != '/' && name.ptr[from - 1] != '\\') {
        from--;
    }
    return kl_slice_from(name, from);
}

/* Removes the extension from *name and returns it. Returns "bin" if the extension is missing, too long or not
 * alphanumeric. */
static struct kl_slice split_extension(struct kl_slice *name) {
    const char *dot = name->len > 0 ? memrchr(name->ptr, '.', name->len) : NULL;
    struct kl_slice extension = dot != NULL ? kl_slice_from(*name, (size_t)(dot + 1 - name->ptr)) : KL_SLICE_NONE;
    bool good = extension.len > 0 && extension.len <= EXTENSION_MAX;
    for (size_t i = 0; good && i < extension.len; i++) {
        good = is_alphanumeric(extension.ptr[i]);
    }
    if (dot != NULL) {
        name->len = (size_t)(dot - name->ptr);
    }
    return good ? extension : KL_S("bin");
}

/* Converts a name to lowercase letters and digits separated by single dashes. Returns the length of the result, which
 * is not NUL-terminated. */
static size_t make_slug(struct kl_slice name, char out[SLUG_MAX]) {
    size_t n = 0, seen = 0;
    for (size_t i = 0; i < name.len && seen < SLUG_MAX; i++) {
        char c = name.ptr[i];
        bool dash = c == ' ' || c == '_' || c == '-';
        seen += dash || is_alphanumeric(c);
        if (is_alphanumeric(c)) {
            out[n++] = lower(c);
        } else if (dash && n > 0 && out[n - 1] != '-') {
            out[n++] = '-';
        }
    }
    return n > 0 && out[n - 1] == '-' ? n - 1 : n;
}

void kl_file_column_put_stored_name(const struct kl_file_column_record *f, struct kl_buf *out) {
    char slug[SLUG_MAX];
    struct kl_slice name = base_name(f->name), extension = split_extension(&name);
    size_t n = make_slug(name, slug);
    kl_buf_i64(out, f->id);
    if (n > 0) {
        kl_buf_putc(out, '-');
        kl_buf_append(out, slug, n);
    }
    kl_buf_putc(out, '.');
    for (size_t i = 0; i < extension.len; i++) {
        kl_buf_putc(out, lower(extension.ptr[i]));
    }
}

bool kl_file_column_stored_id(struct kl_slice name, int64_t *ret) {
    size_t n = 0;
    while (n < name.len && name.ptr[n] >= '0' && name.ptr[n] <= '9') {
        n++;
    }
    return n > 0 && (n == name.len || name.ptr[n] == '-' || name.ptr[n] == '.') && read_id(kl_slice(name.ptr, n), ret);
}

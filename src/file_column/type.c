/* Detects the media type of a file from its first bytes. The type that the client claims only chooses between formats
 * that share a signature, or applies if the content is not recognized. */
#include "file_column/file_column.h"

struct mark {
    const char *type;
    size_t at;
    struct kl_slice bytes;
    const char *related; /* prefix of other media types that can have the same signature, or NULL */
};

static const struct mark signatures[] = {
    {"image/png", 0, KL_S("\x89PNG\r\n\x1a\n"), NULL},
    {"image/jpeg", 0, KL_S("\xff\xd8\xff"), NULL},
    {"image/gif", 0, KL_S("GIF87a"), NULL},
    {"image/gif", 0, KL_S("GIF89a"), NULL},
    {"image/webp", 8, KL_S("WEBP"), NULL},
    {"image/bmp", 0, KL_S("BM"), NULL},
    {"image/tiff", 0, KL_S("II*\0"), "image/"},
    {"image/tiff", 0, KL_S("MM\0*"), "image/"},
    {"application/pdf", 0, KL_S("%PDF-"), NULL},
    {"application/zip", 0, KL_S("PK\x03\x04"), "application/"},
    {"application/zip", 0, KL_S("PK\x05\x06"), "application/"},
    {"application/gzip", 0, KL_S("\x1f\x8b\x08"), "application/"},
    {"application/x-7z-compressed", 0, KL_S("7z\xbc\xaf\x27\x1c"), NULL},
    {"application/msword", 0, KL_S("\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"), "application/"},
    {"application/wasm", 0, KL_S("\0asm"), NULL},
    {"application/x-executable", 0,
        KL_S("\x7f"
             "ELF"),
        NULL},
    {"audio/mpeg", 0, KL_S("ID3"), NULL},
    {"audio/mpeg", 0, KL_S("\xff\xfb"), "application/"}, /* MPEG layer III frames without a leading ID3 tag */
    {"audio/mpeg", 0, KL_S("\xff\xfa"), "application/"},
    {"audio/mpeg", 0, KL_S("\xff\xf3"), "application/"},
    {"audio/mpeg", 0, KL_S("\xff\xf2"), "application/"},
    {"audio/mpeg", 0, KL_S("\xff\xe3"), "application/"},
    {"audio/mpeg", 0, KL_S("\xff\xe2"), "application/"},
    {"audio/flac", 0, KL_S("fLaC"), NULL},
    {"audio/wav", 8, KL_S("WAVE"), "audio/"},
    {"audio/ogg", 0, KL_S("OggS"), "video/"},
    /* The major brand of an ISO media file. Generic ones, such as isom and mp42, do not tell audio from video. */
    {"audio/mp4", 4, KL_S("ftypM4A "), "audio/"},
    {"audio/mp4", 4, KL_S("ftypM4B "), "audio/"},
    {"audio/mp4", 4, KL_S("ftypM4P "), "audio/"},
    {"image/heic", 4, KL_S("ftypheic"), "image/hei"},
    {"image/heic", 4, KL_S("ftypheix"), "image/hei"},
    {"image/heic", 4, KL_S("ftypheim"), "image/hei"},
    {"image/heic", 4, KL_S("ftypheis"), "image/hei"},
    {"image/heic-sequence", 4, KL_S("ftyphevc"), "image/hei"},
    {"image/heif", 4, KL_S("ftypmif1"), "image/hei"},
    {"image/heif-sequence", 4, KL_S("ftypmsf1"), "image/hei"},
    {"image/avif", 4, KL_S("ftypavif"), NULL},
    {"image/avif", 4, KL_S("ftypavis"), NULL},
    {"image/x-canon-cr3", 4, KL_S("ftypcrx "), NULL},
    {"video/quicktime", 4, KL_S("ftypqt  "), "audio/"},
    {"video/3gpp", 4, KL_S("ftyp3gp"), "audio/"},
    {"video/3gpp2", 4, KL_S("ftyp3g2"), "audio/"},
    {"video/mp4", 4, KL_S("ftyp"), "video/"},
    {"video/webm", 0, KL_S("\x1a\x45\xdf\xa3"), "video/"},
};

/* Additional bytes to check for formats whose signature could also occur in ordinary text; for example, a text that
 * starts with "BMW" is not a BMP image. `mark` is the signature to which the check applies. */
static const struct {
    const char *mark;
    size_t at;
    struct kl_slice bytes;
} extra_checks[] = {
    {"WEBP", 0, KL_S("RIFF")}, {"WAVE", 0, KL_S("RIFF")}, {"BM", 6, KL_S("\0\0\0\0")}, {"ID3", 4, KL_S("\0")}};

/* Media types that can have the signature of another type, each after that type. */
static const struct {
    const char *mark, *type;
} shared_signatures[] = {{"video/mp4", "audio/mp4"}, {"video/mp4", "audio/x-m4a"}, {"video/mp4", "audio/m4a"},
    {"video/mp4", "video/quicktime"}, {"video/mp4", "video/3gpp"}, {"video/mp4", "image/heic"},
    {"video/mp4", "image/heif"}, {"video/mp4", "image/avif"}, {"video/quicktime", "audio/mp4"},
    {"video/quicktime", "video/mp4"}, {"video/3gpp", "audio/mp4"}, {"video/3gpp", "video/mp4"},
    {"video/3gpp2", "audio/mp4"}, {"video/3gpp2", "video/mp4"}, {"image/heif", "image/heic"},
    {"image/heif", "image/avif"}, {"image/heic", "image/heif"}, {"video/webm", "audio/webm"},
    {"audio/ogg", "audio/opus"}, {"audio/ogg", "application/ogg"}, {"application/zip", "model/3mf"},
    {"audio/mpeg", "audio/mp3"}};

static const struct {
    const char *ending, *type;
} extensions[] = {{"txt", "text/plain"}, {"md", "text/markdown"}, {"csv", "text/csv"}, {"json", "application/json"},
    {"html", "text/html"}, {"htm", "text/html"}, {"svg", "image/svg+xml"}, {"xml", "application/xml"},
    {"css", "text/css"}, {"js", "text/javascript"}, {"mp3", "audio/mpeg"}, {"mov", "video/quicktime"},
    {"m4a", "audio/mp4"}, {"heic", "image/heic"}, {"avif", "image/avif"}, {"tar", "application/x-tar"},
    {"docx", "application/vnd.openxmlformats-officedocument.wordprocessingml.document"},
    {"xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"},
    {"pptx", "application/vnd.openxmlformats-officedocument.presentationml.presentation"},
    {"odt", "application/vnd.oasis.opendocument.text"}, {"epub", "application/epub+zip"},
    {"xls", "application/vnd.ms-excel"}, {"ppt", "application/vnd.ms-powerpoint"}, {"ics", "text/calendar"},
    {"parquet", "application/vnd.apache.parquet"}, {"yaml", "application/yaml"}, {"yml", "application/yaml"}};

static const char *const page_starts[] = {
    "<!doctype html", "<html", "<head", "<body", "<script", "<iframe", "<title", "<style"};

static bool starts_with(struct kl_slice s, const char *word) {
    size_t n = strlen(word);
    return s.len >= n && kl_slice_ieq_str(kl_slice(s.ptr, n), word);
}

static bool has_at(struct kl_slice head, size_t at, struct kl_slice bytes) {
    return head.len >= at && kl_slice_starts_with(kl_slice_from(head, at), bytes);
}

static bool matches_signature(struct kl_slice head, const struct mark *m) {
    bool has = has_at(head, m->at, m->bytes);
    for (size_t i = 0; has && i < KL_LEN(extra_checks); i++) {
        has =
            !kl_slice_eq_str(m->bytes, extra_checks[i].mark) || has_at(head, extra_checks[i].at, extra_checks[i].bytes);
    }
    return has;
}

static const struct mark *find_signature(struct kl_slice head) {
    for (size_t i = 0; i < KL_LEN(signatures); i++) {
        if (matches_signature(head, &signatures[i])) {
            return &signatures[i];
        }
    }
    return NULL;
}

/* Returns the media type if the content looks like HTML or SVG, which a browser would execute, and NULL otherwise. */
static const char *find_markup(struct kl_slice head) {
    if (kl_slice_starts_with(head, KL_S("\xef\xbb\xbf"))) {
        head = kl_slice_from(head, 3);
    }
    head = kl_slice_trim(head);
    for (size_t i = 0; i < KL_LEN(page_starts); i++) {
        if (starts_with(head, page_starts[i])) {
            return "text/html";
        }
    }
    bool xml = starts_with(head, "<?xml") || starts_with(head, "<!--") || starts_with(head, "<!doctype svg");
    return starts_with(head, "<svg") || (xml && memmem(head.ptr, head.len, "<svg", 4) != NULL) ? "image/svg+xml" : NULL;
}

static bool has_signature(struct kl_slice type) {
    for (size_t i = 0; i < KL_LEN(signatures); i++) {
        if (kl_slice_ieq_str(type, signatures[i].type)) {
            return true;
        }
    }
    return false;
}

static bool is_compatible(const struct mark *m, struct kl_slice claimed) {
    for (size_t i = 0; i < KL_LEN(shared_signatures); i++) {
        if (strcmp(shared_signatures[i].mark, m->type) == 0 && kl_slice_ieq_str(claimed, shared_signatures[i].type)) {
            return true;
        }
    }
    return m->related != NULL && starts_with(claimed, m->related) && !has_signature(claimed);
}

static struct kl_slice type_of_name(struct kl_slice name) {
    const char *dot = name.len > 0 ? memrchr(name.ptr, '.', name.len) : NULL;
    struct kl_slice ending = dot != NULL ? kl_slice_from(name, (size_t)(dot + 1 - name.ptr)) : KL_SLICE_NONE;
    for (size_t i = 0; i < KL_LEN(extensions); i++) {
        if (kl_slice_ieq_str(ending, extensions[i].ending)) {
            return kl_slice_str(extensions[i].type);
        }
    }
    return KL_SLICE_NONE;
}

/* Returns true if s has the form "type/subtype" and uses only the characters that RFC 6838 allows. */
static bool is_type(struct kl_slice s) {
    const char *slash = s.len > 0 ? memchr(s.ptr, '/', s.len) : NULL;
    bool good = slash != NULL && slash != s.ptr && slash + 1 < s.ptr + s.len && s.len <= KL_FILE_COLUMN_TYPE_MAX;
    for (size_t i = 0; good && i < s.len; i++) {
        char c = s.ptr[i];
        good = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || &s.ptr[i] == slash ||
               strchr("!#$&-^_.+", c) != NULL;
    }
    return good;
}

struct kl_slice kl_file_column_type(struct kl_slice head, struct kl_slice claimed, struct kl_slice name) {
    const struct mark *m = find_signature(head);
    const char *markup = m == NULL ? find_markup(head) : NULL;
    const char *end = claimed.len > 0 ? memchr(claimed.ptr, ';', claimed.len) : NULL;
    claimed = kl_slice_trim(end != NULL ? kl_slice(claimed.ptr, (size_t)(end - claimed.ptr)) : claimed);
    if (!is_type(claimed) || kl_slice_ieq_str(claimed, "application/octet-stream")) {
        claimed = type_of_name(name);
    }
    if (m != NULL) {
        return is_compatible(m, claimed) ? claimed : kl_slice_str(m->type);
    }
    if (markup != NULL) {
        return starts_with(claimed, "text/") ? claimed : kl_slice_str(markup);
    }
    /* Old QuickTime files and the segments of a stream have no brand. */
    const bool may_lack_signature =
        kl_slice_ieq_str(claimed, "video/quicktime") || kl_slice_ieq_str(claimed, "audio/mp4");
    return claimed.len == 0 || (has_signature(claimed) && !may_lack_signature) ? KL_S("application/octet-stream")
                                                                               : claimed;
}

/* ---- serving ---- */

static bool is_one_of(struct kl_slice type, const char *const *list, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_ieq_str(type, list[i])) {
            return true;
        }
    }
    return false;
}

/* Returns true if the type contains `word`. Media types are case-insensitive. */
static bool has_word(struct kl_slice type, const char *word) {
    for (size_t i = 0; i < type.len; i++) {
        if (starts_with(kl_slice_from(type, i), word)) {
            return true;
        }
    }
    return false;
}

static bool ends_with(struct kl_slice type, const char *end) {
    size_t n = strlen(end);
    return type.len >= n && starts_with(kl_slice_from(type, type.len - n), end);
}

/* Returns true if a browser would execute content of this type, as a page or as part of one. */
static bool is_executable(struct kl_slice type) {
    return has_word(type, "html") || has_word(type, "script") || has_word(type, "css") || ends_with(type, "/xml") ||
           ends_with(type, "+xml") || ends_with(type, "/xsl") || starts_with(type, "multipart/") ||
           starts_with(type, "message/");
}

struct kl_slice kl_file_column_served_type(struct kl_slice mime, bool *ret_inline) {
    static const char *const inline_types[] = {"image/png", "image/jpeg", "image/gif", "image/webp", "image/bmp",
        "image/avif", "image/heic", "image/heif", "application/pdf", "text/plain"};
    /* SVG keeps its type: an <img> element needs the type, and does not execute scripts in the image. */
    if (is_executable(mime) && !kl_slice_ieq_str(mime, "image/svg+xml")) {
        *ret_inline = false;
        return KL_S("application/octet-stream");
    }
    *ret_inline = is_one_of(mime, inline_types, KL_LEN(inline_types)) || starts_with(mime, "audio/") ||
                  starts_with(mime, "video/");
    return kl_slice_ieq_str(mime, "text/plain") ? KL_S("text/plain; charset=utf-8") : mime;
}

/* Writes the rows that an import rejects to FILE.rejected, which the user can correct and import with the same command.
 *
 * The file therefore has the title, header, enclosing JSON object and encoding of its source. A few rows may not decide
 * the delimiter or the form of a column as the source did, so such decisions are saved in FILE.rejected.options. */
#include "cli/copy/internal.h"

#include <iconv.h>
#include <stdlib.h>
#include <unistd.h>

#define SUFFIX ".rejected"
#define OPTIONS_SUFFIX ".options"
#define OPTIONS_BYTES_MAX ((size_t)1 << 20)

/* Returns the path of the file, which the caller frees. It is next to the source. For a URL it is in the current
 * directory, and is named after the last path segment. */
static char *path_for(const char *source, enum kl_copy_format format) {
    struct kl_slice file = kl_copy__path_of(strcmp(source, "standard input") == 0 ? "stdin" : source);
    if (kl_cli__is_web_url(source)) {
        const char *slash = memrchr(file.ptr, '/', file.len);
        file = kl_slice_from(file, (size_t)(slash - file.ptr) + 1);
        file = file.len > 0 ? file : KL_S("import");
    }
    return kl_xprintf("%.*s" SUFFIX "%s", KL_FMT(file), format == KL_COPY_PARQUET ? ".csv" : "");
}

/* Writes text in the encoding of the source. A byte that was invalid there becomes NUL, so that its row stays
 * invalid. */
static void put_text(struct kl_copy_rejected *r, struct kl_slice text) {
    if (r->encoder == NULL) {
        fwrite(text.len > 0 ? text.ptr : "", 1, text.len, r->file);
        return;
    }
    while (text.len > 0) {
        char out[4096], *to = out, *from = (char *)text.ptr;
        size_t space = sizeof(out);
        iconv(r->encoder, &from, &text.len, &to, &space);
        if (from == text.ptr) {
            iconv(r->encoder, &(char *){""}, &(size_t){1}, &to, &space);
            from++;
            text.len--;
        }
        fwrite(out, 1, (size_t)(to - out), r->file);
        text.ptr = from;
    }
}

/* Returns the path of the JSON member that contains the rows, or NULL. */
static const char *array_path(const struct kl_copy_rejected *r) {
    return r->layout != NULL && r->layout->array != NULL && strcmp(r->layout->array, ".") != 0 ? r->layout->array
                                                                                               : NULL;
}

static void save_decisions(const struct kl_copy_rejected *r) {
    kl_autofree char *path = kl_xprintf("%s" OPTIONS_SUFFIX, r->path);
    const struct kl_copy_layout *l = r->layout;
    unlink(path);
    bool has_headerless_fields = l != NULL && l->no_header && (l->format == KL_COPY_CSV || l->format == KL_COPY_TSV);
    FILE *file = l != NULL && (l->forms != NULL || has_headerless_fields) ? fopen(path, "we") : NULL;
    if (file != NULL) {
        kl_auto_buf json = {0};
        kl_copy_layout_encode(
            &(struct kl_copy_layout){.delimiter = has_headerless_fields ? l->delimiter : '\0', .forms = l->forms},
            &json);
        fprintf(file, "%.*s\n", KL_FMT(kl_buf_view(&json)));
        fclose(file);
    }
}

/* Creates the file, and writes what precedes its rows. Leaves r->file NULL on failure. */
static void create(struct kl_copy_rejected *r) {
    const char *encoding = NULL;
    r->path = path_for(r->source->in.name, r->format);
    r->file = fopen(r->path, "we");
    if (r->file == NULL) {
        return;
    }
    save_decisions(r);
    if (r->source->encoding != NULL && kl_copy_encoding(kl_slice_str(r->source->encoding), &encoding, NULL) == KL_OK &&
        encoding != NULL) {
        r->encoder = iconv_open(encoding, "UTF-8");
        KL_MUST(r->encoder != (iconv_t)-1); /* NOLINT: this is how iconv_open reports failure */
    } else if (r->source->has_mark) {
        fputs("\xef\xbb\xbf", r->file);
    }

    for (size_t i = 0; r->source->in.line_end == '\r' && i < r->head.len; i++) { /* the rows end with LF */
        r->head.data[i] = r->head.data[i] == '\r' ? '\n' : r->head.data[i];
    }
    for (const char *step = array_path(r); step != NULL; step = strchr(step, '.'), step += step != NULL) {
        kl_buf_putc(&r->head, '{');
        kl_json_str(&r->head, kl_slice(step, strcspn(step, ".")));
        kl_buf_puts(&r->head, ": ");
    }
    kl_buf_puts(&r->head, r->format == KL_COPY_JSON ? "[\n" : "");
    put_text(r, kl_buf_view(&r->head));
}

void kl_copy__rejected_add(struct kl_copy_rejected *r, struct kl_slice raw) {
    if (r->n_rows++ == 0) {
        create(r);
    }
    if (r->file != NULL) {
        put_text(r, r->format == KL_COPY_JSON && r->n_rows > 1 ? KL_S(",\n") : KL_S(""));
        put_text(r, raw);
        put_text(r, r->format == KL_COPY_JSON ? KL_S("") : KL_S("\n"));
    }
}

void kl_copy__rejected_end(struct kl_copy_rejected *r) {
    if (r->file != NULL && r->format == KL_COPY_JSON) {
        put_text(r, KL_S("\n]"));
        for (const char *step = array_path(r); step != NULL; step = strchr(step + 1, '.')) {
            put_text(r, KL_S("}"));
        }
        put_text(r, KL_S("\n"));
    }
    bool is_saved = r->file != NULL && !ferror(r->file);
    is_saved = r->file != NULL && fclose(r->file) == 0 && is_saved;
    if (r->n_rows > 0) {
        fprintf(stderr,
            is_saved ? "%llu rejected rows were saved to %s\n"
                     : "%llu rejected rows were not saved: could not write %s\n",
            (unsigned long long)r->n_rows, r->path);
    }
    if (r->encoder != NULL) {
        iconv_close(r->encoder);
    }
    kl_buf_deinit(&r->head);
    free(r->path);
}

/* Appends the saved decisions for a file, if it is a file of rejected rows that has any. */
static void read_decisions(const char *path, struct kl_buf *out) {
    kl_autofree char *options = kl_xprintf("%s" OPTIONS_SUFFIX, path);
    FILE *file = strstr(options, SUFFIX OPTIONS_SUFFIX) != NULL ? fopen(options, "re") : NULL;
    if (file != NULL) {
        out->len = kl_buf_reserve(out, OPTIONS_BYTES_MAX) ? fread(out->data, 1, OPTIONS_BYTES_MAX, file) : 0;
        fclose(file);
    }
}

enum kl_rc kl_copy__rejected_decisions(
    const struct kl_copy_options *o, struct kl_copy_layout *l, struct kl_arena *arena, struct kl_err *err) {
    kl_auto_buf first = {0};
    read_decisions(o->files[0], &first);
    for (size_t i = 1; i < o->n_files; i++) {
        kl_auto_buf other = {0};
        read_decisions(o->files[i], &other);
        if (!kl_slice_eq(kl_buf_view(&first), kl_buf_view(&other))) {
            kl_fail(err, KL_E_INVALID_INPUT, "%s and %s have different saved options", o->files[0], o->files[i]);
            kl_err_hint(err, "Import each file of rejected rows with a command of its own.");
            return KL_E_INVALID_INPUT;
        }
    }

    struct kl_copy_layout saved = {0};
    enum kl_rc rc = first.len > 0 ? kl_copy_layout_decode(&saved, kl_buf_view(&first), arena, err) : KL_OK;
    if (rc != KL_OK) {
        kl_err_prefix(err, "%s" OPTIONS_SUFFIX, o->files[0]);
    }
    struct kl_copy_rule **last = &l->forms; /* the rules of the command come first, and have precedence */
    while (*last != NULL) {
        last = &(*last)->next;
    }
    *last = saved.forms;
    l->delimiter = l->delimiter != '\0' ? l->delimiter : saved.delimiter;
    return rc;
}

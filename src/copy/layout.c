/* Parses and prints the options of the forgiving reader. The command line, the console and the LAYOUT option of COPY
 * use the same names. Any thread. */
#include "base/json.h"
#include "copy/internal.h"

#define SKIP_LINES_MAX 1000000
#define UNIT_NAMES "s, ms, us, ns, days or excel"

/* Each list is indexed by its enum, or by the bit number of a form. */
static const char *const formats[] = {"csv", "tsv", "json", "jsonl", "parquet", "text", NULL};
static const char *const forms[] = {
    "dmy", "mdy", "ymd", "point", "comma", "s", "ms", "us", "ns", "days", "excel", "none", NULL};
static const char *const empty_rows[] = {"", "keep", "skip", NULL};

/* The options without a value. */
static const struct {
    const char *name;
    size_t offset;
} flags[] = {{"no-header", offsetof(struct kl_copy_layout, no_header)},
    {"replace-invalid", offsetof(struct kl_copy_layout, replaces_invalid)},
    {"exact", offsetof(struct kl_copy_layout, is_exact)}, {"localized", offsetof(struct kl_copy_layout, is_localized)},
    {"spaces", offsetof(struct kl_copy_layout, skips_spaces)},
    {"cr-lines", offsetof(struct kl_copy_layout, has_cr_lines)}, {"split", offsetof(struct kl_copy_layout, is_split)}};

/* Returns the position of a word in a list, or -1. */
static int find_word(const char *const *list, struct kl_slice word) {
    for (int i = 0; word.len > 0 && list[i] != NULL; i++) {
        if (kl_slice_ieq_str(word, list[i])) {
            return i;
        }
    }
    return -1;
}

const char *kl_copy_format_name(enum kl_copy_format format) { return formats[format]; }

static bool drop_suffix(struct kl_slice *name, const char *suffix) {
    size_t n = strlen(suffix);
    bool has_suffix = name->len > n && kl_slice_ieq_str(kl_slice_from(*name, name->len - n), suffix);
    name->len -= has_suffix ? n : 0;
    return has_suffix;
}

static struct kl_slice extension(struct kl_slice name) {
    while (drop_suffix(&name, ".rejected") || drop_suffix(&name, ".gz")) {
    }
    const char *dot = name.len > 0 ? memrchr(name.ptr, '.', name.len) : NULL;
    return dot != NULL ? kl_slice_from(name, (size_t)(dot - name.ptr) + 1) : name;
}

bool kl_copy_format_of(struct kl_slice name, enum kl_copy_format *ret) {
    int at = kl_slice_ieq_str(extension(name), "ndjson") ? KL_COPY_JSONL : find_word(formats, extension(name));
    *ret = at >= 0 ? (enum kl_copy_format)at : *ret;
    return at >= 0;
}

bool kl_copy_source_format(struct kl_slice name, bool no_header, enum kl_copy_format *ret) {
    /* Without a header, a .txt file may also be in PostgreSQL's text format, whose escapes CSV would import as text. */
    return kl_copy_format_of(!no_header && kl_slice_ieq_str(extension(name), "txt") ? KL_S("csv") : name, ret);
}

static enum kl_rc fail_value(const char *name, const char *expected, const char *value, struct kl_err *err) {
    return kl_fail(err, KL_E_INVALID_INPUT, "--%s must be %s, not \"%.*s\"", name, expected,
        KL_FMT(kl_utf8_cut(kl_slice_str(value), 100)));
}

/* Adds the rule for an option `rename`, `skip-column`, `form` or `time-unit`. Modifies `value`, and keeps
 * pointers into it. */
static enum kl_rc add_rule(
    struct kl_copy_layout *l, const char *name, char *value, struct kl_arena *arena, struct kl_err *err) {
    struct kl_copy_rule *rule = KL_ARENA_NEW(arena, struct kl_copy_rule);
    KL_TRY_ALLOC(rule != NULL, err);
    rule->name = value;
    bool is_unit = strcmp(name, "time-unit") == 0, is_form = is_unit || strcmp(name, "form") == 0;
    if (strcmp(name, "skip-column") != 0) {
        char *sign = strrchr(value, '=');
        int form = is_form && sign != NULL ? find_word(forms, kl_slice_str(sign + 1)) : 0;
        if (sign == NULL || sign[1] == '\0' || form < 0 || (is_unit && !((1u << form) & KL_COPY_UNITS))) {
            const char *syntax = is_form ? "COLUMN=FORM" : "NAME=COLUMN";
            return fail_value(name, is_unit ? "COLUMN=UNIT, with " UNIT_NAMES : syntax, value, err);
        }
        *sign = '\0';
        rule->target = sign + 1;
        rule->form = 1u << form;
    }
    struct kl_copy_rule **list = is_form ? &l->forms : &l->aliases;
    rule->next = *list;
    *list = rule;
    return KL_OK;
}

/* Sets an option whose value is a word from a list. Returns KL_E_NOT_FOUND for any other option. */
static enum kl_rc set_choice(struct kl_copy_layout *l, const char *name, const char *value, struct kl_err *err) {
    const struct kl_slice word = kl_slice_str(value);
    static const struct {
        const char *name, *choices;
        unsigned family;
    } families[] = {{"date-order", "dmy, mdy or ymd", KL_COPY_DATE_FORMS},
        {"decimal", "point or comma", KL_COPY_NUMBER_FORMS}, {"time-unit", UNIT_NAMES, KL_COPY_UNITS}};
    for (size_t i = 0; i < KL_LEN(families); i++) {
        if (strcmp(name, families[i].name) == 0) {
            int at = find_word(forms, word);
            unsigned form = at >= 0 ? (1u << at) & families[i].family & ~KL_COPY_NO_UNIT : 0;
            l->form = (l->form & ~families[i].family) | form;
            return form != 0 ? KL_OK : fail_value(name, families[i].choices, value, err);
        }
    }
    if (strcmp(name, "empty-rows") == 0) {
        l->empty_rows = (enum kl_copy_empty_rows)KL_MAX(find_word(empty_rows, word), 0);
        return l->empty_rows != KL_COPY_EMPTY_UNSET ? KL_OK : fail_value(name, "keep or skip", value, err);
    }
    if (strcmp(name, "format") == 0) {
        l->has_format = strchr(value, '.') == NULL && kl_copy_format_of(word, &l->format);
        return l->has_format ? KL_OK : fail_value(name, "csv, tsv, json, jsonl, parquet or text", value, err);
    }
    return KL_E_NOT_FOUND;
}

/* Sets an option whose value has a syntax of its own. Returns KL_E_NOT_FOUND for any other option. */
static enum kl_rc set_text(struct kl_copy_layout *l, const char *name, const char *value, struct kl_err *err) {
    if (strcmp(name, "delimiter") == 0) {
        bool is_tab = strcmp(value, "\\t") == 0;
        l->delimiter = is_tab ? '\t' : value[0];
        bool is_valid = is_tab || (strlen(value) == 1 && strchr("\"\n\r", value[0]) == NULL);
        return is_valid ? KL_OK : fail_value(name, "a single character", value, err);
    }
    if (strcmp(name, "skip-lines") == 0) {
        uint64_t n = 0;
        l->has_skip_lines = kl_parse_u64(kl_slice_str(value), &n) && n <= SKIP_LINES_MAX;
        l->skip_lines = (unsigned)n;
        return l->has_skip_lines ? KL_OK : fail_value(name, "a number from 0 to 1000000", value, err);
    }
    if (strcmp(name, "encoding") == 0) {
        l->encoding = value;
        return kl_copy_encoding(kl_slice_str(value), &(const char *){NULL}, err);
    }
    if (strcmp(name, "fields") == 0) {
        l->fields = value;
        return value[strspn(value, "csb")] == '\0' ? KL_OK : fail_value(name, "a list of c, s and b", value, err);
    }
    if (strcmp(name, "null") == 0 || strcmp(name, "array") == 0) {
        *(name[0] == 'n' ? &l->null_text : &l->array) = value;
        return KL_OK;
    }
    return KL_E_NOT_FOUND;
}

enum kl_rc kl_copy_layout_set(
    struct kl_copy_layout *l, struct kl_slice name, struct kl_slice value, struct kl_arena *arena, struct kl_err *err) {
    const char *option = kl_arena_printf(arena, "%.*s", KL_FMT(kl_utf8_cut(name, 60)));
    char *text = kl_arena_printf(arena, "%.*s", KL_FMT(value));
    KL_TRY_ALLOC(option != NULL && text != NULL, err);
    for (size_t i = 0; i < KL_LEN(flags); i++) {
        if (strcmp(option, flags[i].name) == 0) {
            *(bool *)((char *)l + flags[i].offset) = strcmp(text, "true") == 0;
            return strcmp(text, "true") == 0 || strcmp(text, "false") == 0
                       ? KL_OK
                       : fail_value(option, "true or false", text, err);
        }
    }
    if (strcmp(option, "skip-column") == 0 && strcmp(text, "*") == 0) {
        l->skips_unknown = true;
        return KL_OK;
    }
    if (strcmp(option, "skip-column") == 0 || strcmp(option, "rename") == 0 || strcmp(option, "form") == 0 ||
        (strcmp(option, "time-unit") == 0 && strchr(text, '=') != NULL)) {
        return add_rule(l, option, text, arena, err);
    }
    enum kl_rc rc = set_choice(l, option, text, err);
    rc = rc == KL_E_NOT_FOUND ? set_text(l, option, text, err) : rc;
    return rc == KL_E_NOT_FOUND ? kl_fail(err, KL_E_INVALID_INPUT, "unknown import option \"%s\"", option) : rc;
}

static enum kl_rc set_json(
    struct kl_copy_layout *l, struct kl_slice name, struct kl_slice value, struct kl_arena *arena, struct kl_err *err) {
    if (kl_json_kind(value) == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(value, arena, &value, err));
    }
    return kl_copy_layout_set(l, name, value, arena, err);
}

enum kl_rc kl_copy_layout_decode(
    struct kl_copy_layout *l, struct kl_slice json, struct kl_arena *arena, struct kl_err *err) {
    struct kl_json_walk members, items;
    struct kl_slice key, value, name, item;
    if (!kl_json_valid(json) || !kl_json_walk(&members, json, true)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the options of an import must be a JSON object");
    }
    while (kl_json_next(&members, &key, &value)) {
        KL_TRY(kl_json_unquote(key, arena, &name, err));
        if (!kl_json_walk(&items, value, false)) {
            KL_TRY(set_json(l, name, value, arena, err));
            continue;
        }
        while (kl_json_next(&items, &key, &item)) {
            KL_TRY(set_json(l, name, item, arena, err));
        }
    }
    return KL_OK;
}

/* Appends a member and a comma, unless the value is NULL. */
static void put_member(struct kl_buf *out, const char *name, const char *value) {
    if (value != NULL) {
        kl_buf_printf(out, "\"%s\":", name);
        kl_json_str(out, kl_slice_str(value));
        kl_buf_putc(out, ',');
    }
}

static const char *form_name(unsigned form) { return form != 0 ? forms[__builtin_ctz(form)] : NULL; }

/* Appends the member for the rules of the option `name`, and a comma, unless there are none. */
static void put_rules(struct kl_buf *out, const char *name, const struct kl_copy_rule *rule) {
    size_t n = 0;
    bool is_skip = strcmp(name, "skip-column") == 0;
    for (; rule != NULL; rule = rule->next) {
        const char *value = strcmp(name, "form") == 0 ? form_name(rule->form) : rule->target;
        if (is_skip == (value == NULL)) {
            kl_autofree char *text = kl_xprintf("%s%s%s", rule->name, is_skip ? "" : "=", is_skip ? "" : value);
            kl_buf_printf(out, n++ == 0 ? "\"%s\":[" : ",", name);
            kl_json_str(out, kl_slice_str(text));
        }
    }
    kl_buf_puts(out, n > 0 ? "]," : "");
}

void kl_copy_layout_encode(const struct kl_copy_layout *l, struct kl_buf *out) {
    kl_buf_putc(out, '{');
    size_t start = out->len;
    put_member(out, "format", l->has_format ? formats[l->format] : NULL);
    put_member(out, "delimiter", l->delimiter != '\0' ? (char[]){l->delimiter, '\0'} : NULL);
    put_member(out, "null", l->null_text);
    put_member(out, "encoding", l->encoding);
    put_member(out, "array", l->array);
    if (l->skip_lines > 0) {
        kl_buf_printf(out, "\"skip-lines\":%u,", l->skip_lines);
    }
    put_member(out, "empty-rows", l->empty_rows != KL_COPY_EMPTY_UNSET ? empty_rows[l->empty_rows] : NULL);
    put_member(out, "date-order", form_name(l->form & KL_COPY_DATE_FORMS));
    put_member(out, "decimal", form_name(l->form & KL_COPY_NUMBER_FORMS));
    put_member(out, "time-unit", form_name(l->form & KL_COPY_UNITS));
    put_member(out, "fields", l->fields);
    put_rules(out, "rename", l->aliases);
    put_rules(out, "skip-column", &(struct kl_copy_rule){l->aliases, "*", l->skips_unknown ? NULL : "", 0});
    put_rules(out, "form", l->forms);
    for (size_t i = 0; i < KL_LEN(flags); i++) {
        if (*(const bool *)((const char *)l + flags[i].offset)) {
            kl_buf_printf(out, "\"%s\":true,", flags[i].name);
        }
    }
    out->len -= out->len > start; /* the last comma */
    kl_buf_putc(out, '}');
}

/* Implements the request templates of template.h. Each placeholder is first replaced by one '~' per digit. After the
 * statement has been encoded as JSON in the request, the positions of these marks show where the digits go. */
#include "template.h"
#include "http.h"
#include <stdlib.h>
#include <string.h>

#define MARK '~'
#define WIDTH_MAX 19

struct kl_bench_placeholder {
    size_t at; /* byte offset of the placeholder in the HTTP request */
    unsigned width;
    bool random, ends_row; /* if ends_row is set, the {n} counter is incremented after this placeholder */
    uint64_t min, count;   /* lowest value and number of values of a random placeholder */
};

struct text {
    char *data;
    size_t len, size;
};

static void append(struct text *t, char c) {
    if (t->len + 1 >= t->size) {
        t->size = t->size ? t->size * 2 : 256;
        t->data = realloc(t->data, t->size);
        if (t->data == NULL) {
            kl_bench_die("out of memory");
        }
    }
    t->data[t->len++] = c;
    t->data[t->len] = '\0';
}

static struct kl_bench_placeholder *add_placeholder(struct kl_bench_template *t) {
    t->placeholders = reallocarray(t->placeholders, t->n_placeholders + 1, sizeof(*t->placeholders));
    if (t->placeholders == NULL) {
        kl_bench_die("out of memory");
    }
    t->placeholders[t->n_placeholders] = (struct kl_bench_placeholder){0};
    return &t->placeholders[t->n_placeholders++];
}

/* Parses and records the placeholder whose '{' is at `at`, and returns a pointer to the byte after it. */
static const char *read_placeholder(struct kl_bench_template *t, const char *at) {
    unsigned long long min = 0, max = 0;
    unsigned width = 0;
    int used = 0;
    bool counts = sscanf(at, "{n:%u}%n", &width, &used) == 1 && used > 0;
    if (!counts) {
        used = 0;
        sscanf(at, "{r:%u:%llu:%llu}%n", &width, &min, &max, &used);
    }
    if (used == 0 || width < 1 || width > WIDTH_MAX || max < min) {
        kl_bench_die("invalid placeholder: %.40s", at);
    }
    struct kl_bench_placeholder *h = add_placeholder(t);
    h->width = width;
    h->random = !counts;
    h->min = min;
    h->count = max - min + 1;
    return at + used;
}

static void expand(struct kl_bench_template *t, const char *text, struct text *out) {
    while (*text) {
        if (*text == MARK) {
            kl_bench_die("a statement must not contain %c", MARK);
        }
        if (*text != '{') {
            append(out, *text++);
            continue;
        }
        text = read_placeholder(t, text);
        for (unsigned i = 0; i < t->placeholders[t->n_placeholders - 1].width; i++) {
            append(out, MARK);
        }
    }
}

static void end_row(struct kl_bench_template *t) {
    if (t->n_placeholders > 0) {
        t->placeholders[t->n_placeholders - 1].ends_row = true;
    }
}

static void locate_placeholders(struct kl_bench_template *t, size_t body_at) {
    char *at = t->request + body_at;
    for (size_t i = 0; i < t->n_placeholders; i++) {
        at = strchr(at, MARK);
        if (at == NULL || strspn(at, "~") != t->placeholders[i].width) {
            kl_bench_die("placeholders must not be adjacent");
        }
        t->placeholders[i].at = (size_t)(at - t->request);
        at += t->placeholders[i].width;
    }
}

void kl_bench_template_init(struct kl_bench_template *t, const struct kl_bench_template_options *o) {
    struct text sql = {0};
    *t = (struct kl_bench_template){.next = o->first};
    expand(t, o->sql, &sql);
    for (unsigned i = 0; o->row != NULL && i < o->repeat; i++) {
        append(&sql, i ? ',' : ' ');
        expand(t, o->row, &sql);
        end_row(t);
    }
    end_row(t);
    char *body = kl_bench_sql_body(sql.data);
    size_t body_len = strlen(body);
    t->request = kl_bench_http_post(o->path, o->token, body, body_len, &t->request_len);
    locate_placeholders(t, t->request_len - body_len);
    free(body);
    free(sql.data);
}

static void put_digits(char *at, unsigned n, uint64_t value) {
    while (n > 0) {
        at[--n] = (char)('0' + value % 10);
        value /= 10;
    }
}

void kl_bench_template_fill(struct kl_bench_template *t, uint64_t (*random)(void)) {
    for (size_t i = 0; i < t->n_placeholders; i++) {
        const struct kl_bench_placeholder *h = &t->placeholders[i];
        uint64_t value = h->random ? h->min + random() % h->count : t->next;
        put_digits(t->request + h->at, h->width, value);
        t->next += h->ends_row;
    }
}

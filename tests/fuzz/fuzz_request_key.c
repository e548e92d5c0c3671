/* Checks that a text which matches an allowed statement differs from it only in permitted repetitions.
 *
 * The entry is the collapsed input. All texts with its key match it, so this checks that the key determines the
 * entry's tokens, and that each input is an expansion of those. The expansion is checked without request_key.c. Each
 * input is used both as SQL and as a choice of words, which reaches the lists sooner. */
#include "sql/lex/lex.h"
#include "sql/lex/request_key.h"

#define INPUT_BYTES 512
#define TOKENS_MAX (2 * INPUT_BYTES + 1)

static void tokenize(struct kl_slice sql, struct kl_tok *tokens) {
    struct kl_lexer lexer;
    size_t n = 0;
    kl_sql__scan_init(&lexer, sql);
    do {
        KL_ASSERT(n < TOKENS_MAX);
        kl_sql__scan(&lexer, &tokens[n]);
    } while (tokens[n++].kind != KL_TOK_END);
}

static bool is_like(const struct kl_tok *a, const struct kl_tok *b) {
    return a->kind == b->kind && (a->kind == KL_TOK_PARAM || kl_slice_eq(a->text, b->text));
}

/* Returns the number of tokens in the first element of a list if that ends before entry[end], and otherwise 0. */
static size_t element_before(const struct kl_tok *entry, size_t end) {
    size_t keyword = end;
    while (keyword > 0 && entry[--keyword].kind != KL_TOK_WORD) {
    }
    if (end - keyword < 3 || entry[keyword + 1].punct != '(' || (keyword > 0 && entry[keyword - 1].punct == '.')) {
        return 0;
    }
    if (kl_slice_ieq_str(entry[keyword].text, "in")) {
        return end - keyword == 3 && entry[end - 1].kind == KL_TOK_PARAM && entry[end].punct == ')';
    }
    bool is_row = kl_slice_ieq_str(entry[keyword].text, "values") && entry[end - 1].punct == ')';
    for (size_t i = keyword + 2; i < end - 1; i++) {
        is_row &= entry[i].kind == KL_TOK_PARAM || entry[i].punct == ',';
    }
    return is_row ? end - keyword - 1 : 0;
}

/* Checks that the sent tokens are those of the entry, with copies of the first elements of its lists. */
static void check_expansion(const struct kl_tok *sent, const struct kl_tok *entry) {
    static struct kl_slice matched[TOKENS_MAX]; /* the sent token for each token of the entry */
    for (size_t i = 0;; i++) {
        while (sent->punct == ',' && entry[i].punct != ',') {
            size_t n = element_before(entry, i);
            KL_ASSERT(n > 0);
            for (sent++; n > 0; n--) {
                KL_ASSERT(is_like(sent++, &entry[i - n]));
            }
        }
        if (entry[i].kind == KL_TOK_END) {
            KL_ASSERT(sent[sent->punct == ';'].kind == KL_TOK_END);
            return;
        }
        KL_ASSERT(is_like(sent, &entry[i]));
        matched[i] = sent++->text;

        /* Two uses of a parameter must not become independent. */
        for (size_t k = 0; k < i; k++) {
            KL_ASSERT(kl_slice_eq(entry[k].text, entry[i].text) == kl_slice_eq(matched[k], matched[i]));
        }
    }
}

/* Checks that the key consists of these tokens and of directives. */
static void check_key(const struct kl_request_key *key, const struct kl_tok *tokens) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(kl_request_key_view(key), 1));
    for (struct kl_slice text; (text = kl_read_bytes(&r, kl_read_le16(&r))).len > 0;) {
        struct kl_lexer lexer;
        struct kl_tok first;
        kl_sql__scan_init(&lexer, text);
        kl_sql__scan(&lexer, &first);
        KL_ASSERT(first.kind == KL_TOK_END || kl_slice_eq(text, tokens++->text));
    }
    KL_ASSERT(!r.failed && r.ptr == r.end && tokens[tokens->punct == ';'].kind == KL_TOK_END);
}

/* Checks the exact and the collapsed key of a text. */
static void check(struct kl_slice sql) {
    static struct kl_tok sent[TOKENS_MAX], entry[TOKENS_MAX];
    static struct kl_request_key key;
    kl_request_key_init(&key, false);
    kl_request_key_add(&key, sql);
    if (key.problem != NULL) {
        return;
    }
    tokenize(sql, sent);
    check_key(&key, sent);
    const bool may_collapse = key.may_collapse;

    kl_auto_buf text = {0};
    kl_request_key_init(&key, false);
    kl_request_key_add_collapsed(&key, sql, &text);
    KL_ASSERT(key.problem == NULL && (may_collapse || !key.has_collapsed));
    tokenize(kl_buf_view(&text), entry);
    check_key(&key, entry);
    check_expansion(sent, entry);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const char *const words[] = {
        " IN (", " VALUES (", ",", ")", "),", "(", " f", ".", " 1", ";", " $2", "/* kalam: x */"};
    size = KL_MIN(size, (size_t)INPUT_BYTES);
    check(kl_slice(data, size));

    kl_auto_buf sql = {0};
    for (size_t i = 0, n = 0; i < size; i++) {
        size_t choice = data[i] % (KL_LEN(words) + 4);
        if (choice < KL_LEN(words)) {
            kl_buf_puts(&sql, words[choice]);
        } else {
            kl_buf_printf(&sql, " $%zu%s", ++n, choice % 2 == 0 ? "," : "");
        }
    }
    check(kl_buf_view(&sql));
    return 0;
}

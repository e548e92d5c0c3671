/* Fetches the rows of a table page by page, or the rows of a single query.
 *
 * A table is read with keyset pagination, so its size is not limited: each page starts after the last key of the
 * previous page. Tables without a primary key are paged by _seq, and so are STREAM tables, whose keys may repeat. A
 * view has neither a key nor _seq, so it is fetched as one page. */
#include "cli/copy.h"

#define PAGE_ROWS 20000

static void put_names(const struct kl_copy_columns *c, struct kl_buf *sql) {
    for (size_t i = 0; i < c->n; i++) {
        kl_buf_puts(sql, i > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(c->all[i].name), sql);
    }
}

/* Appends the SELECT statement for the next page. The key columns are selected after the requested columns. */
static void put_page(struct kl_copy_pages *p, struct kl_buf *sql) {
    kl_buf_puts(sql, "SELECT ");
    put_names(&p->columns, sql);
    kl_buf_puts(sql, p->keys.n > 0 ? ", " : "");
    put_names(&p->keys, sql);
    kl_buf_printf(sql, " FROM %.*s", KL_FMT(p->table));
    /* The newline before the parenthesis ends a -- comment that the user's condition may end with. */
    if (p->where.len > 0) {
        kl_buf_printf(sql, " WHERE (%.*s\n)", KL_FMT(p->where));
    }
    if (p->last.len > 0) {
        kl_buf_puts(sql, p->where.len > 0 ? " AND (" : " WHERE (");
        put_names(&p->keys, sql);
        kl_buf_printf(sql, ") > (%.*s)", KL_FMT(kl_buf_view(&p->last)));
    }
    if (p->keys.n > 0) {
        kl_buf_puts(sql, " ORDER BY ");
        put_names(&p->keys, sql);
        kl_buf_printf(sql, " LIMIT %zu", p->page_rows);
    }
}

static void save_last_key(struct kl_copy_pages *p) {
    const json_t *row = json_array_get(p->rows, json_array_size(p->rows) - 1);
    kl_buf_clear(&p->last);
    for (size_t i = 0; i < p->keys.n; i++) {
        struct kl_buf text = {0};
        kl_cli__cell_text(json_array_get(row, p->columns.n + i), p->keys.all[i].type, &text);
        kl_buf_puts(&p->last, i > 0 ? ", " : "");
        kl_text_to_sql(kl_buf_view(&text), &p->last);
        kl_buf_deinit(&text);
    }
}

static bool is_too_large(const struct kl_reply *reply) {
    return reply->sqlstate != NULL && strcmp(reply->sqlstate, "54000") == 0;
}

static enum kl_rc page_error(struct kl_copy_pages *p, struct kl_err *err) {
    kl_fail(err, KL_E_EXEC, "%s", p->page.message);
    if (p->keys.n == 0 && is_too_large(&p->page)) {
        kl_err_hint(err, "This limit does not apply when exporting a table, even with a filter such as \"chat.messages "
                         "WHERE id > 5\".");
    }
    return KL_E_EXEC;
}

/* Fetches the next page into p->page. If the response would exceed the server's size limit, halves the page size and
 * retries. */
static enum kl_rc fetch_page(struct kl_copy_pages *p, struct kl_err *err) {
    for (;;) {
        struct kl_buf sql = {0};
        kl_reply_deinit(&p->page);
        if (p->query.len > 0) {
            kl_buf_slice(&sql, p->query);
        } else {
            kl_buf_puts(&sql, p->all_users ? "EXECUTE AS ALL USERS (" : "");
            put_page(p, &sql);
            kl_buf_puts(&sql, p->all_users ? ")" : "");
        }
        enum kl_rc rc = kl_copy__query(p->cli, p->owner, kl_buf_view(&sql), &p->page, err);
        kl_buf_deinit(&sql);
        KL_TRY(rc);
        if (!p->page.failed) {
            return KL_OK;
        }
        if (p->keys.n == 0 || p->page_rows == 1 || !is_too_large(&p->page)) {
            return page_error(p, err);
        }
        p->page_rows /= 2;
    }
}

static enum kl_rc next_page(struct kl_copy_pages *p, struct kl_err *err) {
    KL_TRY(fetch_page(p, err));
    p->rows = json_object_get(json_array_get(p->page.results, 0), "rows");
    p->at = 0;
    p->ended = p->keys.n == 0 || json_array_size(p->rows) < p->page_rows;
    if (!p->ended) {
        save_last_key(p);
    }
    return KL_OK;
}

enum kl_rc kl_copy__next_row(struct kl_copy_pages *p, const json_t **ret, struct kl_err *err) {
    while (p->at == json_array_size(p->rows)) {
        if (p->ended) {
            return KL_E_END;
        }
        KL_TRY(next_page(p, err));
    }
    *ret = json_array_get(p->rows, p->at++);
    p->n_rows++;
    return KL_OK;
}

enum kl_rc kl_copy__open_table(struct kl_copy_pages *p, struct kl_err *err) {
    struct kl_copy_columns all = {0};
    bool found, in_memory = kl_copy__is_in_memory(p->cli, p->table);
    enum kl_rc rc = kl_copy__read_table(p->cli, p->owner, p->table, &all, &found, err);
    if (rc == KL_OK && !found) {
        rc = kl_fail(err, KL_E_NOT_FOUND, "table \"%.*s\" does not exist", KL_FMT(p->table));
    }
    for (size_t i = 0; i < all.n; i++) {
        if (all.all[i].key && !in_memory) {
            kl_copy_add_column(&p->keys, kl_slice_str(all.all[i].name), all.all[i].type, true);
        }
    }
    for (size_t i = 0; rc == KL_OK && i < p->columns.n; i++) {
        size_t at = kl_copy_find_column(&all, kl_slice_str(p->columns.all[i].name), i);
        p->columns.all[i].type = at != SIZE_MAX ? all.all[at].type : KL_TYPE(NULL);
    }
    if (p->keys.n == 0 && all.versioned) {
        kl_copy_add_column(&p->keys, KL_S("_seq"), KL_TYPE(BIGINT), true);
    }
    if (p->columns.n == 0) {
        p->columns = all;
    } else {
        kl_copy_columns_free(&all);
    }
    p->page_rows = PAGE_ROWS;
    return rc == KL_OK ? next_page(p, err) : rc;
}

enum kl_rc kl_copy__open_query(struct kl_copy_pages *p, struct kl_err *err) {
    KL_TRY(next_page(p, err));
    const json_t *schema = json_object_get(json_array_get(p->page.results, 0), "schema");
    if (schema == NULL || json_array_size(p->page.results) != 1) {
        return kl_fail(err, KL_E_INVALID_INPUT, "only a single statement that returns rows can be exported");
    }
    kl_cli__hide_columns(&p->page, p->query);
    kl_copy__add_schema(&p->columns, schema);
    return KL_OK;
}

void kl_copy__close_pages(struct kl_copy_pages *p) {
    kl_reply_deinit(&p->page);
    kl_copy_columns_free(&p->columns);
    kl_copy_columns_free(&p->keys);
    kl_buf_deinit(&p->last);
}

/* Output and queries that the project commands share. */
#include "cli/project.h"

#include <ctype.h>

bool kl_project__fail(struct kl_cli *cli, const char *hint, const char *format, ...) {
    char message[1024];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(message, sizeof(message), format, arguments);
    va_end(arguments);
    kl_cli__print_failure(cli, &(struct kl_cli_failure){.message = message, .hint = hint, .offset = SIZE_MAX});
    return false;
}

bool kl_project__ok(struct kl_cli *cli, enum kl_rc rc, const struct kl_err *err) {
    if (rc != KL_OK) {
        kl_cli__report_error(cli, err);
    }
    return rc == KL_OK;
}

void kl_project__log(struct kl_cli *cli, const char *label, const char *format, ...) {
    if (cli->options.project.test) {
        return;
    }
    struct kl_buf text = {0}, out = {0};
    va_list arguments;
    va_start(arguments, format);
    kl_buf_vprintf(&text, format, arguments);
    va_end(arguments);

    kl_buf_printf(&out, cli->color ? "\033[36m%-8s\033[0m " : "%-8s ", label);
    kl_cli__sanitize(&out, kl_buf_view(&text));
    kl_buf_putc(&out, '\n');
    kl_cli__print(cli, &out);
    kl_buf_deinit(&text);
    kl_buf_deinit(&out);
}

int64_t kl_project__execute(struct kl_cli *cli, const char *format, ...) {
    struct kl_buf sql = {0};
    struct kl_reply reply = {0};
    va_list arguments;
    va_start(arguments, format);
    kl_buf_vprintf(&sql, format, arguments);
    va_end(arguments);
    kl_buf_putc(&sql, '\0');

    int64_t count = -1;
    if (kl_cli__fetch(cli, sql.data, &reply)) {
        count = json_integer_value(json_object_get(json_array_get(reply.results, 0), "row_count"));
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return count;
}

static json_t *rows_of(const struct kl_reply *reply) {
    json_t *rows = json_array(), *row, *column;
    const json_t *result = json_array_get(reply->results, 0);
    size_t i, k;
    json_array_foreach(json_object_get(result, "rows"), i, row) {
        json_t *object = json_object();
        json_array_foreach(json_object_get(result, "schema"), k, column) {
            json_object_set(object, kl_project__text(column, "name"), json_array_get(row, k));
        }
        json_array_append_new(rows, object);
    }
    return rows;
}

json_t *kl_project__rows(struct kl_cli *cli, const char *sql) {
    struct kl_reply reply = {0};
    json_t *rows = kl_cli__fetch(cli, sql, &reply) ? rows_of(&reply) : NULL;
    kl_reply_deinit(&reply);
    return rows;
}

enum kl_rc kl_project__fetch_rows(struct kl_cli *cli, const char *sql, json_t **ret, struct kl_err *err) {
    struct kl_reply reply = {0};
    KL_TRY(kl_cli__query(cli, kl_slice_str(sql), &reply, err));
    enum kl_rc rc = reply.failed ? kl_fail(err, KL_E_EXEC, "%s", reply.message) : KL_OK;
    if (rc == KL_OK) {
        *ret = rows_of(&reply);
    }
    kl_reply_deinit(&reply);
    return rc;
}

const char *kl_project__text(const json_t *object, const char *key) {
    const char *text = json_string_value(json_object_get(object, key));
    return text != NULL ? text : "";
}

char *kl_project__one_line(const char *sql) {
    char *line = kl_xstrdup(sql);
    size_t n = 0;
    for (const char *c = sql; *c != '\0'; c++) {
        if (!isspace((unsigned char)*c)) {
            line[n++] = *c;
        } else if (n > 0 && c[1] != '\0' && !isspace((unsigned char)c[1])) {
            line[n++] = ' ';
        }
    }
    line[n] = '\0';
    return line;
}

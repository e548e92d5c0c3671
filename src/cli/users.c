/* Translates between user ids and email addresses.
 *
 * Only the dba and system roles can read system.users. For other roles, only the user's own address is translated. */
#include "cli/internal.h"

#include <stdlib.h>

#define EMAILS_MAX 10000 /* maximum number of cached email addresses */
#define LOOKUP_MAX 500   /* maximum number of ids in one query */

/* Fetches the session's own account if necessary, and returns true if it can read system.users. */
static bool is_admin(struct kl_cli *cli) {
    if (cli->role == NULL) {
        kl_cli__fetch_session_info(cli);
    }
    return cli->role != NULL && (strcmp(cli->role, "dba") == 0 || strcmp(cli->role, "system") == 0);
}

static const json_t *rows_of(const struct kl_reply *reply) {
    return json_object_get(json_array_get(reply->results, 0), "rows");
}

static const char *text_at(const json_t *row, size_t i) { return json_string_value(json_array_get(row, i)); }

/* ---- from an address to an id ---- */

/* Chooses among the accounts whose id or email address is `id_or_email`. An id takes precedence. Email addresses are
 * not unique, and guessing could delete the wrong account, so several matches are an error. */
static enum kl_rc choose_account(const json_t *rows, const char *id_or_email, const char **ret, struct kl_err *err) {
    const json_t *row;
    size_t i;
    *ret = id_or_email;
    json_array_foreach(rows, i, row) {
        if (text_at(row, 0) == NULL || strcmp(text_at(row, 0), id_or_email) == 0) {
            return KL_OK;
        }
    }
    if (json_array_size(rows) > 1) {
        kl_fail(
            err, KL_E_INVALID_INPUT, "%zu accounts have the email address \"%s\"", json_array_size(rows), id_or_email);
        kl_err_hint(err, "Specify the user id instead. Use \"kalam show-users\" to list the accounts.");
        return KL_E_INVALID_INPUT;
    }
    if (json_array_size(rows) == 1) {
        *ret = text_at(json_array_get(rows, 0), 0);
    }
    return KL_OK;
}

char *kl_cli__user_id(struct kl_cli *cli, const char *id_or_email) {
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    struct kl_err err = {0};
    const char *id = NULL;
    if (strchr(id_or_email, '@') == NULL) {
        return kl_xstrdup(id_or_email);
    }
    if (!is_admin(cli)) {
        bool is_own =
            cli->user != NULL && cli->email != NULL && kl_slice_ieq_str(kl_slice_str(id_or_email), cli->email);
        return kl_xstrdup(is_own ? cli->user : id_or_email);
    }
    kl_buf_puts(&sql, "SELECT user_id FROM system.users WHERE user_id = ");
    kl_text_to_sql(kl_slice_str(id_or_email), &sql);
    kl_buf_puts(&sql, " OR lower(email) = lower(");
    kl_text_to_sql(kl_slice_str(id_or_email), &sql);
    kl_buf_puts(&sql, ")");
    kl_buf_putc(&sql, '\0');
    if (kl_cli__fetch(cli, sql.data, &reply) && choose_account(rows_of(&reply), id_or_email, &id, &err) != KL_OK) {
        kl_cli__report_error(cli, &err);
        id = NULL;
    }
    char *copy = id != NULL ? kl_xstrdup(id) : NULL;
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
    return copy;
}

/* ---- from an id to an address ---- */

/* Returns true for the ids that sign-up and identity providers generate: a UUID, provider:subject or provider~hash. */
static bool is_generated(const char *id) {
    return (strlen(id) == 36 && strspn(id, "0123456789abcdef-") == 36) || strpbrk(id, ":~") != NULL;
}

/* Adds the email addresses for an array of user ids to cli->emails, with one query. A failed query only leaves the ids
 * untranslated, so it is not reported. */
static void load_emails(struct kl_cli *cli, const json_t *ids) {
    struct kl_reply reply = {0};
    struct kl_buf sql = {0};
    struct kl_err err = {0};
    const json_t *item;
    size_t i, n = 0;
    if (cli->emails == NULL || json_object_size(cli->emails) >= EMAILS_MAX) {
        json_decref(cli->emails);
        cli->emails = json_object();
    }
    kl_buf_puts(&sql, "SELECT user_id, email FROM system.users WHERE email LIKE '%@%' AND user_id IN (");
    json_array_foreach(ids, i, item) {
        const char *id = json_string_value(item);
        if (id != NULL && n < LOOKUP_MAX && is_generated(id) && json_object_get(cli->emails, id) == NULL) {
            json_object_set_new(cli->emails, id, json_null());
            kl_buf_puts(&sql, n++ > 0 ? ", " : "");
            kl_text_to_sql(kl_slice_str(id), &sql);
        }
    }
    kl_buf_putc(&sql, ')');
    if (n > 0 && is_admin(cli) && kl_cli__query(cli, kl_buf_view(&sql), &reply, &err) == KL_OK) {
        json_array_foreach(rows_of(&reply), i, item) {
            json_object_set(cli->emails, text_at(item, 0), json_array_get(item, 1));
        }
    }
    kl_reply_deinit(&reply);
    kl_buf_deinit(&sql);
}

const char *kl_cli__user_name(struct kl_cli *cli, const char *id) {
    if (id == NULL || !is_generated(id)) {
        return id;
    }
    json_t *ids = json_pack("[s]", id);
    load_emails(cli, ids);
    json_decref(ids);
    if (cli->user != NULL && cli->email != NULL && strcmp(id, cli->user) == 0) {
        return cli->email;
    }
    const char *email = json_string_value(json_object_get(cli->emails, id));
    return email != NULL ? email : id;
}

void kl_cli__name_users(struct kl_cli *cli, const struct kl_reply *reply) {
    const json_t *result = json_array_get(reply->results, 0);
    json_t *ids = json_array(), *row, *id;
    size_t i;
    json_array_foreach(rows_of(reply), i, row) {
        if (cli->format == KL_CLI_TABLE) {
            json_array_append(ids, (json_t *)kl_cli__cell_of(result, row, "user_id"));
        }
    }
    json_array_foreach(ids, i, id) {
        if (i % LOOKUP_MAX == 0) {
            load_emails(cli, ids);
        }
        kl_autofree char *name = kl_xstrdup(json_is_string(id) ? kl_cli__user_name(cli, json_string_value(id)) : "");
        json_string_set(id, name);
    }
    json_decref(ids);
}

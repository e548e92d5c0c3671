/* Parses the statements that manage connectors:
 *
 *   CREATE CONNECTOR [IF NOT EXISTS] name FROM endpoint TO endpoint [WITH (option = value, ...)]
 *   ALTER CONNECTOR name PAUSE | RESUME | SKIP | SET (option = value, ...)
 *   DROP CONNECTOR [IF EXISTS] name [FORCE]
 *
 *   endpoint: TABLE name | TOPIC name | kind 'address' */
#include "sql/command/parse.h"
#include "sql/plan/connector.h"

/* Checks the caller's role, starts the plan, and consumes the IF clause and the name, which is case-insensitive. */
static enum kl_rc take_connector(struct kl_parser *p, enum kl_plan_kind kind) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CONNECTOR_DDL, p->err));
    kl_sql__start_plan(p, kind);
    p->plan->if_not_exists = kind == KL_PLAN_CREATE_CONNECTOR && kl_sql__take(p, "if not exists");
    p->plan->if_exists = kind == KL_PLAN_DROP_CONNECTOR && kl_sql__take(p, "if exists");

    struct kl_table_name name;
    KL_TRY(kl_sql__take_new_table(p, &name));
    struct kl_plan_connector *c = KL_ARENA_NEW(p->arena, struct kl_plan_connector);
    char *folded = kl_arena_printf(p->arena, "%.*s", KL_FMT(name.name));
    KL_TRY_ALLOC(c != NULL && folded != NULL, p->err);
    for (char *letter = folded; *letter != '\0'; letter++) {
        if (*letter >= 'A' && *letter <= 'Z') {
            *letter += 'a' - 'A';
        }
    }
    c->ns = name.ns;
    c->name = name.name = kl_slice_str(folded);
    p->plan->connector = c;
    return kl_sql__table_label(p, &name, &p->plan->name);
}

/* Consumes a string, a string parameter, an integer, TRUE or FALSE. Errors do not quote the value, which may be a
 * secret. */
static enum kl_rc take_value(struct kl_parser *p, struct kl_slice *ret) {
    struct kl_slice text = p->tok.text;
    int at = kl_sql__here(p);
    if (p->tok.kind == KL_TOK_INT || kl_sql__at_word(p, "true") || kl_sql__at_word(p, "false")) {
        kl_sql__advance(p);
    } else if (p->tok.kind == KL_TOK_WORD || p->tok.kind == KL_TOK_IDENT) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "expected a string in single quotes");
    } else {
        KL_TRY(kl_sql__take_string(p, &text));
    }
    if (text.len > 0 && memchr(text.ptr, 0, text.len) != NULL) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "the string must not contain NUL");
    }
    return kl_sql__plan_dup(p->plan, text, ret, p->err);
}

/* Consumes a parenthesized list of options. */
static enum kl_rc take_options(struct kl_parser *p, struct kl_plan_connector *c) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_name(p, &name));
        for (size_t i = 0; i < c->n_options; i++) {
            if (kl_slice_eq(c->options[i].name, name)) {
                return kl_fail_at(
                    p->err, KL_E_INVALID_SQL, at, "option \"%.*s\" is specified more than once", KL_FMT(name));
            }
        }
        if (c->n_options == KL_LEN(c->options)) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "a connector can have at most %zu options", c->n_options);
        }
        c->options[c->n_options].name = name;
        KL_TRY(kl_sql__need_op(p, "="));
        KL_TRY(take_value(p, &c->options[c->n_options++].value));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

/* Consumes the object after FROM or TO. */
static enum kl_rc take_endpoint(struct kl_parser *p, struct kl_plan_endpoint *ret) {
    if (kl_sql__take(p, "table")) {
        ret->type = KL_ENDPOINT_TABLE;
    } else if (kl_sql__take(p, "topic")) {
        ret->type = KL_ENDPOINT_TOPIC;
    } else {
        ret->type = KL_ENDPOINT_PEER;
        KL_TRY(kl_sql__take_name(p, &ret->kind));
        return take_value(p, &ret->address);
    }
    struct kl_table_name name;
    KL_TRY(kl_sql__take_table(p, &name));
    ret->ns = name.ns;
    ret->name = name.name;
    return KL_OK;
}

enum kl_rc kl_sql__parse_create_connector(struct kl_parser *p) {
    KL_TRY(take_connector(p, KL_PLAN_CREATE_CONNECTOR));
    struct kl_plan_connector *c = p->plan->connector;
    KL_TRY(kl_name_check("connector", c->name, p->err));
    KL_TRY(kl_sql__need(p, "from"));
    KL_TRY(take_endpoint(p, &c->from));
    KL_TRY(kl_sql__need(p, "to"));
    if (kl_sql__at_word(p, "namespace")) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "connectors to a namespace are not supported");
    }
    KL_TRY(take_endpoint(p, &c->to));
    if ((c->from.type == KL_ENDPOINT_PEER) == (c->to.type == KL_ENDPOINT_PEER)) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "a connector must connect a table or topic with another system");
    }
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_options(p, c));
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_alter_connector(struct kl_parser *p) {
    KL_TRY(take_connector(p, KL_PLAN_ALTER_CONNECTOR));
    struct kl_plan_connector *c = p->plan->connector;
    if (kl_sql__take(p, "pause")) {
        c->action = KL_ALTER_CONNECTOR_PAUSE;
    } else if (kl_sql__take(p, "resume")) {
        c->action = KL_ALTER_CONNECTOR_RESUME;
    } else if (kl_sql__take(p, "skip")) {
        c->action = KL_ALTER_CONNECTOR_SKIP;
    } else {
        KL_TRY(kl_sql__need(p, "set"));
        KL_TRY(take_options(p, c));
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_connector(struct kl_parser *p) {
    KL_TRY(take_connector(p, KL_PLAN_DROP_CONNECTOR));
    kl_sql__take(p, "force"); /* means "even if the peer is unreachable", which holds for every DROP */
    return kl_sql__need_end(p);
}

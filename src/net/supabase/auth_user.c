/* The endpoints of /auth/v1 with which users create, confirm, recover and change their accounts. */
#include "auth/mail_code.h"
#include "auth/supabase.h"
#include "net/core/feed_wait.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/auth.h"

#define FIRST_LOGIN_US (10 * KL_US_PER_SEC) /* from an account's creation to the session that its sign-up returns */
#define RECENT_LOGIN_US (86400 * KL_US_PER_SEC)
#define FORM_MAX 4096

struct kl_slice kl_net__account_metadata(const struct kl_net__request *r, const char *name) {
    const struct kl_slice json = kl_json_member(kl_net__account(r)->body, kl_slice_str(name));
    return kl_json_length(json) > 0 ? json : KL_SLICE_NONE;
}

/* Submits an operation, with the parameters of its link if it may send an email. */
static void submit(struct kl_net__request *r, struct kl_signup_op *op) {
    bool confirms = op->email.len > 0 && kl_net__engine(r)->options.signup.confirm_email;
    op->link.is_requested = confirms || op->kind == KL_SIGNUP_RECOVER || op->kind == KL_SIGNUP_RESEND;
    if (op->link.is_requested &&
        (!kl_net__account_select_target(r, kl_net__form_value(r, r->query, "redirect_to"), &op->link.redirect_to) ||
            !kl_net__account_read_challenge(r, kl_net__account_text(r, "code_challenge"),
                kl_net__account_text(r, "code_challenge_method"), &op->link.challenge))) {
        return;
    }
    kl_net__submit_signup(r, op);
}

/* ---- sign-up ---- */

/* Logs the new account in, or describes the account that the confirmation will create. */
static void on_signup(struct kl_signup_op *op) {
    struct kl_net__request *r = op->ctx;
    if (!kl_net__account_resume(op)) {
        return;
    }
    if (op->user.len > 0) {
        kl_net__account_log_in(r, op->user);
        return;
    }
    int64_t now_us = kl_clock_wall_us();
    const struct kl_user future = {.id = kl_slice_str(op->future_id),
        .auth_type = KL_AUTH_PASSWORD,
        .email = op->email,
        .app_metadata = KL_S("{\"provider\":\"email\",\"providers\":[\"email\"]}"),
        .user_metadata = kl_net__account_metadata(r, "data"),
        .created_us = now_us,
        .updated_us = now_us};
    kl_net__account_put_user(r, &future, false);
    kl_net__respond_json(r, 200);
}

void kl_net__account_signup(struct kl_net__request *r) {
    struct kl_signup_op op = {.email = kl_net__account_text(r, "email"),
        .password = kl_net__account_text(r, "password"),
        .metadata = kl_net__account_metadata(r, "data"),
        .done = on_signup};
    op.kind = op.email.ptr == NULL && op.password.ptr == NULL ? KL_SIGNUP_ANONYMOUS : KL_SIGNUP_EMAIL;
    if (op.kind == KL_SIGNUP_EMAIL && (op.email.len == 0 || op.password.len == 0)) {
        kl_net__account_reject(r, 400, "validation_failed", "a sign-up requires an address and a password");
    } else {
        submit(r, &op);
    }
}

/* ---- changes ---- */

void kl_net__account_changed(struct kl_signup_op *op) {
    struct kl_net__request *r = op->ctx;
    if (kl_net__account_resume(op)) {
        kl_net__account(r)->user = op->user;
        kl_net__after_feed(r, KL_FEED_CONFIRMED, kl_net__account_respond_user);
    }
}

void kl_net__account_update(struct kl_net__request *r) {
    struct kl_net__account *a = kl_net__account(r);
    struct kl_user u;
    if (!kl_net__account_find(r, a->user, &u)) {
        return;
    }
    const struct kl_slice email = kl_net__account_text(r, "email");
    a->new_email = email.len == 0 || kl_slice_ieq(email, u.email) ? KL_SLICE_NONE : email;
    struct kl_signup_op op = {.kind = KL_SIGNUP_UPDATE,
        .user = u.id,
        .email = a->new_email,
        .password = kl_net__account_text(r, "password"),
        .metadata = kl_net__account_metadata(r, "data"),
        .session = &a->caller.grant,
        .done = kl_net__account_changed};

    /* A new address is as sensitive as a new password, because it can receive a recovery link. */
    if (u.auth_type == KL_AUTH_PASSWORD && (op.password.ptr != NULL || op.email.len > 0)) {
        struct kl_login login = {0};
        enum kl_rc rc = kl_login_get(r->loop->net->options.store, u.id, op.session, &login, &r->exec.err);
        if (rc != KL_E_NOT_FOUND && !kl_net__account_check(r, rc)) {
            return;
        }

        /* An anonymous user who has only added an unconfirmed address cannot log in again. */
        bool was_anonymous = rc == KL_OK && u.password_hash.len == 0 &&
                             !kl_net__engine(r)->options.signup.confirm_email &&
                             login.opened_us < u.created_us + FIRST_LOGIN_US;
        if (!was_anonymous && login.opened_us < kl_clock_wall_us() - RECENT_LOGIN_US) {
            kl_net__account_reject(
                r, 400, "reauthentication_needed", "a new password or address requires a login within the last day");
            return;
        }
    }
    submit(r, &op);
}

/* ---- links ---- */

static void on_link_requested(struct kl_signup_op *op) {
    struct kl_net__request *r = op->ctx;
    if (kl_net__account_resume(op)) {
        kl_buf_puts(&r->out, "{}");
        kl_net__respond_json(r, 200);
    }
}

static void request_link(struct kl_net__request *r, enum kl_signup_kind kind) {
    const struct kl_slice create_user = kl_json_member(kl_net__account(r)->body, KL_S("create_user"));
    struct kl_signup_op op = {.kind = kind,
        .email = kl_net__account_text(r, "email"),
        .metadata = kl_net__account_metadata(r, "data"),
        .link.may_create = kl_json_kind(create_user) != KL_JSON_FALSE,
        .done = on_link_requested};
    if (op.email.len == 0) {
        kl_net__account_reject(r, 400, "validation_failed", "an email address is required");
    } else {
        submit(r, &op);
    }
}

void kl_net__account_recover(struct kl_net__request *r) { request_link(r, KL_SIGNUP_RECOVER); }

void kl_net__account_otp(struct kl_net__request *r) { request_link(r, KL_SIGNUP_MAGIC_LINK); }

void kl_net__account_resend(struct kl_net__request *r) {
    if (kl_slice_eq_str(kl_net__account_text(r, "type"), "signup")) {
        request_link(r, KL_SIGNUP_RESEND);
    } else {
        kl_net__account_reject(r, 400, "validation_failed",
            "resending is supported only for the type signup; to confirm a new address, request the change again");
    }
}

/* Returns the purposes that a type covers, as a mask of the bits 1 << purpose. Rejects an unknown type. */
static unsigned read_purposes(struct kl_net__request *r, struct kl_slice type) {
    static const struct {
        const char *name;
        unsigned purposes;
    } types[] = {{"signup", 1u << KL_MAIL_CONFIRM}, {"magiclink", 1u << KL_MAIL_LOGIN},
        {"recovery", 1u << KL_MAIL_RESET}, {"email_change", 1u << KL_MAIL_CHANGE},
        {"email", 1u << KL_MAIL_CONFIRM | 1u << KL_MAIL_LOGIN}};
    for (size_t i = 0; i < KL_LEN(types); i++) {
        if (kl_slice_eq_str(type, types[i].name)) {
            kl_net__account(r)->link_type = type;
            return types[i].purposes;
        }
    }
    kl_net__account_reject(r, 400, "validation_failed", "links of the type \"%.*s\" are not supported", KL_FMT(type));
    return 0;
}

static bool is_signup_token(struct kl_net__request *r, struct kl_slice token) {
    struct kl_mail_link_id id;
    struct kl_mail_link link = {.token.purpose = KL_MAIL_CONFIRM};
    return kl_mail_link_id_of(token, &id) &&
           kl_mail_link_get(r->loop->net->options.store, NULL, &id, &r->arena, &link, NULL) == KL_OK;
}

/* Submits an operation that has a link's token, with the purpose that `type` selects. */
static void use_link(struct kl_net__request *r, struct kl_slice type, struct kl_signup_op op) {
    unsigned purposes = read_purposes(r, type);
    if (purposes == 0) {
        return;
    }
    op.done = kl_net__account_link_used;
    op.link.purpose = (enum kl_mail_purpose)__builtin_ctz(purposes);
    if ((purposes & 1u << KL_MAIL_LOGIN) != 0 && op.link.purpose == KL_MAIL_CONFIRM &&
        kl_net__engine(r)->options.signup.confirm_email && !is_signup_token(r, op.token)) {
        op.link.purpose = KL_MAIL_LOGIN;
    }
    kl_net__submit_signup(r, &op);
}

static bool has_only_digits(struct kl_slice text) {
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] < '0' || text.ptr[i] > '9') {
            return false;
        }
    }
    return true;
}

/* Submits a numeric code. A text that cannot be a code does not count as a guess. */
static void use_code(struct kl_net__request *r, struct kl_slice type, struct kl_slice code, struct kl_slice email) {
    unsigned digits = kl_mail_code_digits(r->loop->net->options.tokens), purposes = read_purposes(r, type);
    if (purposes == 0) {
        return;
    }
    if (digits == 0) {
        kl_net__account_reject(
            r, 400, "validation_failed", "numeric codes require supabase.numeric_codes; pass the token of the link");
    } else if (purposes == 1u << KL_MAIL_CHANGE) {
        kl_net__account_reject(
            r, 400, "validation_failed", "a change of address has no numeric code; pass the token of the link");
    } else if (code.len != digits || !has_only_digits(code)) {
        kl_net__account_reject(r, 403, "otp_expired", "the code must have %u digits", digits);
    } else {
        kl_net__submit_signup(r, &(struct kl_signup_op){.kind = KL_SIGNUP_GUESS,
                                     .email = email,
                                     .token = code,
                                     .link.purposes = purposes,
                                     .done = kl_net__account_link_used});
    }
}

/* Opens the link whose parameters are in the URL-encoded `form`. See kl_signup_link.is_confirmed. */
static void follow_link(struct kl_net__request *r, struct kl_slice form, bool is_confirmed) {
    const struct kl_slice requested = kl_net__form_value(r, form, "redirect_to");
    const struct kl_signup_op op = {
        .kind = KL_SIGNUP_OPEN_LINK, .token = kl_net__form_value(r, form, "token"), .link.is_confirmed = is_confirmed};
    if (kl_net__account_select_target(r, requested, &kl_net__account(r)->redirect_to)) {
        use_link(r, kl_net__form_value(r, form, "type"), op);
    }
}

void kl_net__account_open_link(struct kl_net__request *r) { follow_link(r, r->query, false); }

/* Returns true if a browser reports that another site has sent the request. Origin cannot show that, because the page's
 * referrer policy makes it "null". */
static bool is_from_other_site(struct kl_net__request *r) {
    const struct kl_slice site = kl_net__header(r, "sec-fetch-site");
    return site.len > 0 && !kl_slice_eq_str(site, "same-origin");
}

void kl_net__account_confirm(struct kl_net__request *r) {
    struct kl_slice form;
    if (!kl_net__account_check(r, kl_net__body(r, FORM_MAX, &form, &r->exec.err))) {
        return;
    }

    /* Only the button adds this field, so a script that submits every form does not confirm. */
    bool has_pressed_button = kl_slice_eq_str(kl_net__form_value(r, form, "confirm"), "yes");
    if (!has_pressed_button || is_from_other_site(r)) {
        kl_net__account_reject(r, 400, "validation_failed", "open the link in the email, and confirm on its page");
        return;
    }
    follow_link(r, form, true);
}

void kl_net__account_verify(struct kl_net__request *r) {
    const struct kl_slice type = kl_net__account_text(r, "type"), token = kl_net__account_text(r, "token");
    const struct kl_slice email = kl_net__account_text(r, "email");
    if (token.len > 0 && token.len <= KL_MAIL_CODE_DIGITS_MAX) {
        use_code(r, type, token, email);
    } else {
        const struct kl_slice link_token = token.len > 0 ? token : kl_net__account_text(r, "token_hash");
        use_link(r, type, (struct kl_signup_op){.kind = KL_SIGNUP_USE_LINK, .email = email, .token = link_token});
    }
}

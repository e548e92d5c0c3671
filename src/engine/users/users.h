/* Login, EXECUTE AS USER, and the files of EXPORT USER DATA. */
#ifndef KL_ENGINE_USERS_USERS_H
#define KL_ENGINE_USERS_USERS_H

#include "engine/shard/shard.h"

/* ---- authentication that touches state; `done` on the loop ---- */
enum kl_auth_op_kind { KL_AUTH_LOGIN, KL_AUTH_REFRESH, KL_AUTH_LOGOUT, KL_AUTH_SETUP };
struct kl_auth_op {
    enum kl_auth_op_kind kind;
    struct kl_slice user, password;       /* LOGIN, SETUP (new dba) */
    struct kl_slice root_password, email; /* SETUP; email also LOGIN, in place of `user` */
    struct kl_slice token, token2;        /* REFRESH: refresh token; LOGOUT: what was presented (either may be empty) */
    const char *proof; /* LOGIN without a password: how the user is known, for the audit log; else NULL */
    const struct kl_token_claims *verified; /* LOGOUT: of `token`, when an identity provider has signed it */
    bool bare; /* LOGIN: only the password is checked, there are no tokens and no session */
    bool loopback;
    struct kl_slice client_ip;     /* for the audit log and system.sessions; empty: not known */
    struct kl_slice agent;         /* the client's program as it calls itself; the same */
    struct kl_slice address;       /* whose turns it takes and whose wrong passwords count together */
    const _Atomic bool *cancelled; /* set when the client has gone; NULL: never */
    struct kl_arena *arena;
    void (*done)(struct kl_auth_op *op);
    void *ctx;
    /* out */
    enum kl_rc rc; /* also KL_E_SETUP_REQUIRED, KL_E_RATE_LIMIT (wrong passwords), KL_E_EXISTS, KL_E_INVALID_INPUT (weak
                      password, reserved name) */
    const char *code; /* the auth endpoint's error code of docs/wire.md, e.g. "weak_password"; NULL on success */
    unsigned retry_s; /* KL_E_RATE_LIMIT: seconds until another password is looked at */
    struct kl_err err;
    struct kl_user record; /* LOGIN, REFRESH, SETUP */
    struct kl_slice access, refresh;
    int64_t access_expires_us, refresh_expires_us;
    struct kl_task task_;
    void *run_;
};
void kl_engine_auth(struct kl_engine_loop *l, struct kl_auth_op *op);
/* Of a password that the caller has checked itself. KL_E_RATE_LIMIT after too many wrong ones: then the caller must not
 * show whether this one was right. Any thread. */
enum kl_rc kl_engine_count_guess(
    struct kl_engine *e, struct kl_slice address, struct kl_slice account, bool right, struct kl_err *err);
/* Returns true if no administrator can log in with a password. Reads only a flag; any thread. */
bool kl_engine_needs_setup(struct kl_engine *e);
/* Returns true if the account is an administrator's and can log in with a password. */
bool kl__is_usable_admin(const struct kl_user *u);
/* Recomputes that flag. Called at startup, and after a commit that changes kl__is_usable_admin for an account. Scans
 * the accounts only if root has no password. Any thread. */
void kl__admins_changed(struct kl_engine *e);
/* Gives root his first password, when he has none. It takes a second; logins wait for it, and the engine is not ready
 * before. */
void kl_engine_set_root_password(struct kl_engine *e, struct kl_slice password);
bool kl_engine_is_ready(struct kl_engine *e);

/* The path of a user's export, as a C string; id: "export-<user>-<time>". KL_E_NOT_FOUND;
 * KL_E_CLUSTER_UNAVAILABLE: another member may have it. May block: not on a loop. */
enum kl_rc kl_engine_export_file(struct kl_engine *e, struct kl_slice user, struct kl_slice id, struct kl_buf *out);

/* Of system.sessions: removes what has ended. On the background thread. */
void kl__logins_sweep(struct kl_engine *e);
/* Tells the leader of a cluster which sessions were used here. On the background thread. */
void kl__logins_tell(struct kl_engine *e);
extern const struct kl_peer_source kl__login_notes;

/* EXECUTE AS USER: makes s the session of `target`, whose text it borrows, if s may act as that user. Its claims are
 * those of the target's record, from the arena. A refusal is recorded in the audit log. Any thread. */
enum kl_rc kl_engine_act_as(
    struct kl_engine *e, struct kl_session *s, struct kl_slice target, struct kl_arena *arena, struct kl_err *err);
/* What the audit log has to have is done where it is written. KL_E_NOT_LEADER: another server of the cluster does. */
enum kl_rc kl_engine_may_record(const struct kl_engine *e, struct kl_err *err);
/* Records what such a session does. */
void kl_engine_acted(struct kl_engine *e, const struct kl_session *s, enum kl_plan_kind kind, struct kl_arena *arena);

#endif

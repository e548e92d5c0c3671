/* Who may do what: users, passwords, tokens, role decisions. A library without threads or sockets: user changes are
 * put into a batch that the metadata shard's writer commits; reads go to the store. */
#ifndef KL_AUTH_H
#define KL_AUTH_H

#include "catalog/catalog.h"

enum kl_role {
    KL_ROLE_ANONYMOUS,
    KL_ROLE_USER,
    KL_ROLE_SERVICE,
    KL_ROLE_DBA,
    KL_ROLE_SYSTEM
};                                        /* weakest first; on disk */
const char *kl_role_name(enum kl_role r); /* "dba" */
/* With SQL's aliases (admin, developer, viewer ...). */
bool kl_role_parse(struct kl_slice s, enum kl_role *ret);
static inline bool kl_role_is_admin(enum kl_role r) { return r >= KL_ROLE_DBA; }

/* The ids that sequences have given to a client last, for currval() and lastval(). The newest comes first. */
struct kl_last_ids {
    struct kl_last_id {
        uint32_t table, column; /* table 0: none */
        int64_t value;
    } of[16];
};

/* A connection that speaks PostgreSQL's protocol. It outlives its requests, and changes only between them. */
struct kl_connection {
    int32_t id;                   /* what pg_backend_pid() gives */
    struct kl_slice database;     /* the name that the client asked for */
    struct kl_settings *settings; /* sql/settings/settings.h; its statements may change them */
    _Atomic uint64_t temporary;   /* the engine's: number of the namespace of its temporary tables; 0: none */
    struct kl_last_ids last_ids;  /* the engine's: the request under way writes it */
};

/* What the token of an agent allows. Bits, on disk. */
enum kl_agent_scope {
    KL_AGENT_READ = 1,         /* what its user may read */
    KL_AGENT_WRITE = 2,        /* its user's own partitions */
    KL_AGENT_WRITE_SHARED = 4, /* what others can read too */
    KL_AGENT_DEFINE = 8,       /* tables, indexes and views, as far as its user may */
    KL_AGENT_TOPIC = 16,       /* publishing and consuming, as far as its user may */
};
#define KL_AGENT_ID_BYTES 16 /* hex digits */
#define KL_AGENT_NAME_MAX 64 /* bytes */
/* The token by which a program works for one user (agent.h). */
struct kl_agent {
    char id[KL_AGENT_ID_BYTES + 1];
    char name[KL_AGENT_NAME_MAX + 1];
    unsigned scopes;                /* enum kl_agent_scope */
    uint64_t max_reads, max_writes; /* rows an hour; 0: no limit */
    int64_t expires_us;             /* 0: never */
    enum kl_role user_role;         /* counts for KL_AGENT_DEFINE and KL_AGENT_TOPIC alone */
    bool acts_for_all;              /* kl_user_acts_for_all of its user; counts where user_role does */
};
#define KL_REASON_MAX 500 /* bytes of kl_session.reason */

/* The caller of a statement. Slices are borrowed for the life of the request. */
struct kl_session {
    struct kl_slice user;  /* effective: of EXECUTE AS USER inside it */
    enum kl_role role;     /* effective */
    struct kl_slice actor; /* who authenticated */
    enum kl_role actor_role;
    struct kl_slice ns; /* default namespace of unqualified names */
    struct kl_slice request_id, client_ip;
    struct kl_slice claims; /* of `user`, as a JSON object: what auth.jwt() gives. Empty: none are known */
    bool acts_for_all;      /* a service account that is known not to be bound to names */
    const struct kl_connection *connection; /* NULL: over HTTP or a WebSocket */
    bool in_view;                           /* names are those of a view's text, which never mean temporary tables */
    struct kl_sequence_calls *sequences;    /* of the request that the statement is part of; NULL: of none */
    const struct kl_agent *agent;           /* NULL: the user asks in person. Else both roles are KL_ROLE_USER */
    struct kl_slice reason;                 /* why it writes, for system.changes; empty: not said */
    struct kl_allowance *allowance;         /* counts the rows that an agent's call writes; NULL: nothing does */
};

static inline uint64_t kl_session_temporary(const struct kl_session *s) {
    return s->connection != NULL && !s->in_view ? s->connection->temporary : 0;
}

/* ---- users ---- */
#define KL_EMAIL_MAX 254 /* bytes */
enum kl_auth_type { KL_AUTH_PASSWORD = 1, KL_AUTH_OAUTH = 2, KL_AUTH_INTERNAL = 3, KL_AUTH_ANONYMOUS = 4 };
struct kl_user {
    struct kl_slice id;
    enum kl_role role;
    enum kl_auth_type auth_type;
    struct kl_slice password_hash; /* "$2b$...", perhaps with a SCRAM verifier; empty: cannot log in with a password */
    struct kl_slice email;         /* empty: none */
    struct kl_slice auth_data;     /* JSON, empty: none */
    struct kl_slice storage_id;    /* where archived rows of tables with USE_USER_STORAGE go; empty: to the table's */
    struct kl_slice acts_for;      /* as whom a service account may act: a name, % is any text; empty: as every user */
    int64_t last_login_us, created_us, updated_us, deleted_us; /* 0: never */
    uint32_t token_epoch;                                      /* raised when every token of the user must die */
    bool create_role; /* CREATEROLE: a service account may create and drop those in acts_for that have the role user */
    bool signed_up;   /* created by a sign-up or as an anonymous user, in format 4 or later: it has a default quota */
    bool has_storage_limit; /* an administrator has set storage_limit, which replaces the default */
    uint64_t storage_limit; /* bytes; 0: no limit */
};

enum kl_rc kl_user_id_check(
    struct kl_slice id, struct kl_err *err); /* 1..128 bytes, valid UTF-8, no "..", / \ NUL or control */
/* KL_E_NOT_FOUND. Deleted users are found (deleted_us != 0). Slices from `arena`. */
enum kl_rc kl_user_get(
    struct kl_store *s, struct kl_slice id, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err);
enum kl_rc kl_user_get_in_batch(
    struct kl_batch *b, struct kl_slice id, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err);
/* The record alone. What may change the address, the type or whether it is dropped calls kl_user_change. */
void kl_user_put(struct kl_batch *b, const struct kl_user *u);
/* A record of the meta family; what comes back borrows from both. KL_E_CORRUPT. */
enum kl_rc kl_user_decode(struct kl_slice id, struct kl_slice record, struct kl_user *ret, struct kl_err *err);
void kl_user_remove(struct kl_batch *b, struct kl_slice id); /* the record; a dropped user keeps it */
/* In id order; stops at the first code that is not KL_OK, which is returned. */
enum kl_rc kl_user_each(
    struct kl_store *s, enum kl_rc (*visit)(void *ctx, const struct kl_user *u), void *ctx, struct kl_err *err);

/* ---- e-mail addresses ---- (email.c) Where a function takes a store and a batch, it reads through the batch, or from
 * the store when that is NULL. */
/* Whether mail can be sent there: name@domain in ASCII, without anything that means something in a header. */
enum kl_rc kl_email_check(struct kl_slice email, struct kl_err *err);
struct kl_slice kl_email_lower(struct kl_slice email, struct kl_arena *arena); /* ptr NULL: the arena is full */
/* Returns true if an identity provider's token, issued at that time, should change the account's address to `email`.
 * A token that was issued before the account's last change does not. */
bool kl_email_is_newer(const struct kl_user *u, struct kl_slice email, int64_t issued_us);
/* Whatever its case. Finds neither dropped users nor those of other issuers. KL_E_NOT_FOUND. */
enum kl_rc kl_user_by_email(struct kl_store *s, struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err);
enum kl_email_conflict { /* when another account has the address */
    KL_EMAIL_REFUSE,     /* KL_E_EXISTS, and nothing is put */
    KL_EMAIL_TAKE_OVER,  /* the other one is not found by it any more */
};
/* kl_user_put, and the index of addresses with it. */
enum kl_rc kl_user_change(struct kl_batch *b, const struct kl_user *u, enum kl_email_conflict conflict,
    struct kl_arena *arena, struct kl_err *err);
/* Makes the index where the store has none. ret_n: entries that were put. */
enum kl_rc kl_emails_fill(struct kl_store *s, struct kl_batch *b, size_t *ret_n, struct kl_err *err);

/* ---- tokens that are sent by mail ---- (mail_token.c) */
#define KL_MAIL_PAUSE_S 60 /* between two for the same address, purpose and account */
enum kl_mail_purpose { KL_MAIL_CONFIRM = 1, KL_MAIL_RESET = 2 }; /* on disk */
struct kl_mail_token {
    enum kl_mail_purpose purpose;
    struct kl_slice email;
    struct kl_slice user;          /* empty: no mail was sent, and the token opens nothing */
    struct kl_slice password_hash; /* CONFIRM: of the sign-up; empty if it had no password */
    bool user_exists;              /* CONFIRM: an anonymous one; else it is made then */
    uint32_t token_epoch;          /* RESET: of the user */
    int64_t sent_us, expires_us;
    unsigned char secret_hash[32]; /* set by kl_mail_token_check, for kl_mail_token_remove */
    bool is_old_format;            /* also set by kl_mail_token_check */
};
/* Stores a new token and appends its text; earlier tokens stay valid. Returns KL_E_RATE_LIMIT if no mail may be
 * sent: if an equivalent token was stored less than KL_MAIL_PAUSE_S ago, or if too many anonymous users have signed up
 * with the address in that period. In the second case kl_mail_token_requested still finds the request. */
enum kl_rc kl_mail_token_put(
    struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err);
/* Fills t, whose purpose is given. KL_E_NOT_FOUND, without a text: the token is wrong, used or expired. */
enum kl_rc kl_mail_token_check(struct kl_store *s, struct kl_batch *b, struct kl_slice token, struct kl_arena *arena,
    struct kl_mail_token *t, struct kl_err *err);
/* Returns KL_OK if a token with the purpose, address and existing user of `t` is pending, or else KL_E_NOT_FOUND. */
enum kl_rc kl_mail_token_requested(
    struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena, struct kl_err *err);
/* Removes a token that kl_mail_token_check has returned. */
void kl_mail_token_remove(struct kl_batch *b, const struct kl_mail_token *t);
/* Removes expired tokens, and those for the account or the address of `erased`, which may be NULL. */
enum kl_rc kl_mail_tokens_sweep(
    struct kl_store *s, struct kl_batch *b, const struct kl_user *erased, struct kl_err *err);

/* ---- claims ---- (claims.c) */
#define KL_CLAIMS_MAX 8192 /* bytes of kl_session.claims */
/* Those of a session of this user that has no token of another issuer; from the arena. */
enum kl_rc kl_user_claims(const struct kl_user *u, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
struct kl_token_claims;
/* Builds the claims of a session that logged in with this token, in the arena. The claims of a trusted issuer take
 * precedence over those of the account. */
enum kl_rc kl_session_claims(const struct kl_user *u, const struct kl_token_claims *token, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);
/* Returns true if the claims come from a token of another issuer, and not only from the account's record. */
bool kl_claims_are_foreign(struct kl_slice claims);
/* Returns false if the claim `email_verified` is present and is not true. */
bool kl_claims_email_is_verified(struct kl_slice claims);
/* Whether two differ at most in what is new in every token: exp, iat, nbf and jti. */
bool kl_claims_same(struct kl_slice a, struct kl_slice b);

/* ---- passwords ---- (slow by design: never on a loop) */
struct kl_password_policy {
    unsigned min_len, max_len; /* bytes; bcrypt reads at most 72 */
    bool complexity;           /* upper, lower, digit and special */
    int bcrypt_cost;           /* 4..16 */
    bool takes_short;          /* CREATE and ALTER USER take a shorter one, with a notice */
};
enum kl_rc kl_password_check(const struct kl_password_policy *p, struct kl_slice password, struct kl_err *err);
#define KL_PASSWORD_HASH_MAX 192 /* bytes, with its NUL */
enum kl_rc kl_password_hash(int cost, struct kl_slice password, char ret[KL_PASSWORD_HASH_MAX], struct kl_err *err);
/* Constant time in the comparison; false for an empty or malformed hash after the same work as a real one. */
bool kl_password_verify(struct kl_slice hash, struct kl_slice password, int cost_if_no_hash);

/* ---- SCRAM-SHA-256 ---- (scram.c; any thread) */
#define KL_SCRAM_ITERATIONS 4096
struct kl_scram {
    uint8_t salt[16], stored_key[32], server_key[32];
};
/* Appends a verifier to a bcrypt hash that has none; kl_password_hash does so itself. Takes some milliseconds. */
void kl_scram_add(struct kl_slice password, char hash[KL_PASSWORD_HASH_MAX]);
bool kl_scram_of(struct kl_slice hash, struct kl_scram *ret); /* false: it has none */
/* Returns true if the hash of this password has a verifier that was computed without SASLprep, and differs for that
 * reason. Takes some milliseconds. */
bool kl_scram_is_outdated(struct kl_slice hash, struct kl_slice password);
/* One that no password opens. Its salt is the same for a name at all times and servers, as that of a real one is. */
struct kl_tokens;
void kl_scram_mock(struct kl_tokens *t, struct kl_slice user, struct kl_scram *ret);
/* exchange: the AuthMessage of RFC 5802. The signature proves the server to the client. */
bool kl_scram_verify(
    const struct kl_scram *v, struct kl_slice exchange, const uint8_t proof[32], uint8_t ret_signature[32]);

/* ---- wrong passwords ---- (guesses.c; any thread) address: of whom limits are for, or empty for who has logged in;
 * account: as it was given */
struct kl_guesses;
struct kl_guesses *kl_guesses_new(void);
void kl_guesses_free(struct kl_guesses *g); /* accepts NULL */
/* Seconds until another password is looked at, 0: now. */
unsigned kl_guesses_wait(struct kl_guesses *g, struct kl_slice address, struct kl_slice account, int64_t now_ns);
void kl_guesses_wrong(struct kl_guesses *g, struct kl_slice address, struct kl_slice account, int64_t now_ns);
void kl_guesses_right(struct kl_guesses *g, struct kl_slice address, struct kl_slice account);
uint64_t kl_guesses_address(
    const struct kl_guesses *g, struct kl_slice address); /* a number for it, until the process ends */
/* The account was logged in to from there since the start. */
bool kl_guesses_known(struct kl_guesses *g, struct kl_slice address, struct kl_slice account);

/* ---- codes for one login within a minute ---- (login_code.c; any thread) */
#define KL_LOGIN_CODE_BYTES 32 /* hex digits */
#define KL_LOGIN_CODE_S 60
struct kl_login_codes;
struct kl_login_codes *kl_login_codes_new(void);
void kl_login_codes_free(struct kl_login_codes *c); /* accepts NULL */
void kl_login_code_make(struct kl_login_codes *c, int64_t now_ns, char ret[KL_LOGIN_CODE_BYTES + 1]);
/* True once for each code. */
bool kl_login_code_use(struct kl_login_codes *c, struct kl_slice code, int64_t now_ns);

/* ---- tokens: JWT, HS256 ---- */
enum kl_token_kind { KL_TOKEN_ACCESS, KL_TOKEN_REFRESH };
struct kl_token_claims {
    struct kl_slice subject, email; /* from the arena */
    struct kl_slice issuer_claims;  /* the JSON of a token from one of trusted_issuers, from the arena; else empty */
    enum kl_role role;
    enum kl_token_kind kind;
    char id[33];      /* jti, 32 hex digits */
    char session[33]; /* sid, the same: a login and all that was refreshed from it */
    uint32_t epoch;   /* token_epoch of the user when it was issued */
    int64_t issued_s, expires_s;
};
/* Puts root and a signing secret into the batch, as far as they are missing: every data directory begins with them. */
enum kl_rc kl_auth_init_store(struct kl_batch *b, struct kl_err *err);
struct kl_tokens; /* the signing key and the revocation list; any thread */
struct kl_tokens_options {
    struct kl_slice secret;          /* empty: the generated one */
    struct kl_slice previous_secret; /* what it signed is accepted until it expires; empty: none */
    struct kl_slice trusted_issuers; /* comma list; "kalamdb" always */
    uint32_t access_hours;           /* refresh tokens live 7 times as long */
};
enum kl_rc kl_tokens_new(
    struct kl_store *s, const struct kl_tokens_options *o, struct kl_tokens **ret, struct kl_err *err);
void kl_tokens_free(struct kl_tokens *t);
/* A key of 32 bytes for another use of the same secret; and one of the previous secret, or the first again. */
void kl_tokens_derive(struct kl_tokens *t, const char *use, uint8_t ret[32], uint8_t ret_previous[32]);
void kl_token_id_new(char ret[33]); /* for a token or session */
/* Fills id, issued_s, expires_s of `claims`, and a new session when there is none; appends the compact JWT. */
enum kl_rc kl_tokens_issue(struct kl_tokens *t, struct kl_token_claims *claims, struct kl_buf *out);
/* The same for what a refresh token that was used at `used_s` is exchanged for: done again, it is the same token. */
enum kl_rc kl_tokens_exchange(struct kl_tokens *t, const struct kl_token_claims *used, int64_t used_s,
    struct kl_token_claims *claims, struct kl_buf *out);
/* Uses a refresh token. It works once, and again for a minute, with the time of the first use; after that its
 * session ends with KL_E_INVALID_CREDENTIALS, which is in the batch too. */
enum kl_rc kl_refresh_use(struct kl_tokens *t, struct kl_batch *b, const struct kl_token_claims *claims,
    int64_t *ret_used_s, struct kl_err *err);
/* Signature, times (60 s leeway), issuer, revocation. KL_E_INVALID_CREDENTIALS or KL_E_TOKEN_EXPIRED. Not the user's
 * state. */
enum kl_rc kl_tokens_verify(
    struct kl_tokens *t, struct kl_slice jwt, struct kl_arena *arena, struct kl_token_claims *ret, struct kl_err *err);
/* Ends the token's session: all its tokens. Puts that into the batch; counts at once in memory. Entries past their
 * expiry are dropped. */
void kl_tokens_revoke(struct kl_tokens *t, struct kl_batch *b, const struct kl_token_claims *claims);
/* Rises with each revocation and each kl_tokens_touch (call it when a user changed): what was cached before is
 * stale. */
uint64_t kl_tokens_generation(const struct kl_tokens *t);
/* Another server has written this record of the meta family, of a revoked token or a secret: it counts here too. value:
 * ptr NULL: it was removed. On the metadata writer. */
enum kl_rc kl_tokens_follow(struct kl_tokens *t, struct kl_slice key, struct kl_slice value, struct kl_err *err);
void kl_tokens_touch(struct kl_tokens *t);
/* verify + the user exists, is not deleted, has the same role and epoch; kind must match. The whole check of a
 * request. */
enum kl_rc kl_auth_token(struct kl_tokens *t, struct kl_store *s, struct kl_slice jwt, enum kl_token_kind kind,
    struct kl_arena *arena, struct kl_token_claims *ret_claims, struct kl_user *ret_user, struct kl_err *err);

/* What a connection that stays open keeps of its token: enough to tell later whether it still holds. */
struct kl_grant {
    uint8_t session[16];
    uint32_t epoch;
    uint8_t role;      /* enum kl_role */
    bool acts_for_all; /* as in kl_session; whoever has read the account sets it */
};
struct kl_grant kl_grant_of(const struct kl_token_claims *claims);
enum kl_grant_state {
    KL_GRANT_HOLDS,
    KL_GRANT_STALE, /* the user's role or password was changed: a new token is needed */
    KL_GRANT_ENDED, /* the token was revoked, or the user is gone, or cannot be read */
};
enum kl_grant_state kl_grant_check(
    struct kl_tokens *t, struct kl_store *s, struct kl_slice user, const struct kl_grant *g);

/* ---- logins that have not ended ---- (login.c) */
struct kl_login {
    struct kl_slice user;
    struct kl_grant grant; /* its session */
    int64_t opened_us, used_us, expires_us;
    struct kl_slice address, agent; /* where it was refreshed last; empty: not known */
};
/* After a login or refresh. Of a session that is known opened_us stays; expires_us is worked out. */
enum kl_rc kl_login_put(struct kl_tokens *t, struct kl_batch *b, const struct kl_login *now, struct kl_err *err);
/* A request came with the session's token. Any thread; once a minute is enough. */
void kl_login_used(struct kl_tokens *t, const struct kl_grant *g);
/* At a server that does not sweep: appends the sessions that were used since the last call, and forgets old ones. */
void kl_logins_put_used(struct kl_tokens *t, struct kl_buf *out);
void kl_logins_take_used(struct kl_tokens *t, struct kl_slice used); /* of that, at the one that does */
/* Of a user, or (empty) of all; texts are borrowed for the call. Stops at the first code that is not KL_OK. */
enum kl_rc kl_login_each(struct kl_tokens *t, struct kl_slice user,
    enum kl_rc (*visit)(void *ctx, const struct kl_login *l), void *ctx, struct kl_err *err);
/* Removes what has ended and writes down when the others were used: `commit` has the metadata writer call
 * kl_logins_change with what it is given. */
typedef enum kl_rc kl_logins_commit(void *ctx, struct kl_slice changes, struct kl_err *err);
enum kl_rc kl_logins_sweep(struct kl_tokens *t, kl_logins_commit *commit, void *ctx, struct kl_err *err);
void kl_logins_change(struct kl_batch *b, struct kl_slice changes);
/* All of a user who is erased. */
enum kl_rc kl_logins_forget(struct kl_tokens *t, struct kl_batch *b, struct kl_slice user, struct kl_err *err);

/* The local root token: a file readable by the server's own OS user only. $XDG_RUNTIME_DIR/kalamdb/<port>.token, else
 * ~/.kalam/run/<port>.token; mode 0600; written at start, removed at exit. It is a bearer secret (not a JWT), 64 hex
 * digits. */
enum kl_rc kl_root_token_path(int port, struct kl_buf *out, bool make_folder, struct kl_err *err);
enum kl_rc kl_root_token_write(int port, char ret_token[65], struct kl_err *err);
void kl_root_token_remove(int port);

/* ---- role decisions: deny by default ---- */
enum kl_action {
    KL_MAY_NAMESPACE_DDL,
    KL_MAY_STORAGE_DDL,
    KL_MAY_USER_DDL,
    KL_MAY_JOBS,
    KL_MAY_CLUSTER,
    KL_MAY_TOPIC_DDL,
    KL_MAY_BACKUP,
    KL_MAY_RESTORE,
    KL_MAY_EXPLAIN,
    KL_MAY_SET,
    KL_MAY_SHOW_COLUMNS,
    KL_MAY_SHOW_ALL,
    KL_MAY_CREATE_VIEW,
    KL_MAY_FLUSH,
    KL_MAY_CONSUME,
    KL_MAY_SHOW_TOPICS,
    KL_MAY_KILL_LIVE,
    KL_MAY_READ_SYSTEM,
    KL_MAY_STORAGE_FILES, /* read_parquet(STORAGE ..), COPY .. TO STORAGE */
};
/* KL_E_PERMISSION_DENIED with the contract's sentence: Admin privileges (DBA or System role) required for <area>. */
enum kl_rc kl_auth_may(enum kl_role role, enum kl_action what, struct kl_err *err);
/* DDL on tables is for service, dba and system (DROP and the dba level: dba and system). */
enum kl_rc kl_auth_may_create(enum kl_role role, enum kl_table_type type, enum kl_access access, struct kl_err *err);
/* Tables in the namespace `dba` are made by dba and system only. */
enum kl_rc kl_auth_may_use_namespace(enum kl_role role, struct kl_slice ns, struct kl_err *err);
enum kl_rc kl_auth_may_alter(enum kl_role role, const struct kl_table *t, struct kl_err *err);
enum kl_rc kl_auth_may_drop(enum kl_role role, const struct kl_table *t, struct kl_err *err);
/* Every row of the caller's partition, whatever policies say. */
enum kl_rc kl_auth_may_read(enum kl_role role, const struct kl_table *t, struct kl_err *err);
enum kl_rc kl_auth_may_write(enum kl_role role, const struct kl_table *t, struct kl_err *err);
/* Row-level security (policy.c). A guarded caller may name the table, and has the rows that its policies give. */
bool kl_auth_passes_policies(const struct kl_session *s); /* of tables without FORCE ROW LEVEL SECURITY */
/* Returns true if the caller bypasses the policies of this table. With FORCE only dba and system do. */
bool kl_auth_passes_policies_of(const struct kl_session *s, const struct kl_table *t);
bool kl_auth_is_guarded(const struct kl_session *s, const struct kl_table *t);
/* The role to ask kl_auth_may_read, _write and _alter with: at a table that has policies, or whose row security was
 * enabled or disabled, a service account that does not bypass its policies is a user. */
enum kl_role kl_auth_role_at(const struct kl_session *s, const struct kl_table *t);
bool kl_user_acts_for_all(const struct kl_user *u); /* kl_session.acts_for_all of its sessions */
/* Returns true if policies may read the settings of this session's connection. The login decides, not SET ROLE. */
bool kl_auth_trusts_settings(const struct kl_session *s);
/* Returns true for a service account that FOR restricts to some users. Inside EXECUTE AS USER it returns false. */
bool kl_auth_is_bound(const struct kl_session *s);
/* Fails with KL_E_PERMISSION_DENIED for such an account. `action` names an operation that concerns all users. */
enum kl_rc kl_auth_reject_bound(const struct kl_session *s, const char *action, struct kl_err *err);
/* It may read all rows, or those that policies open. */
bool kl_auth_may_query(const struct kl_session *s, const struct kl_table *t);
/* Returns true if listings of the catalog show this namespace to the caller. Tables follow kl_auth_may_query. */
bool kl_auth_sees_namespace(const struct kl_session *s, const char *ns);
bool kl_auth_policy_applies(const struct kl_session *s, const struct kl_policy *p, unsigned command);
/* kl_user.acts_for of the caller, from the arena; empty when it is no service account. */
enum kl_rc kl_acts_for(struct kl_store *s, const struct kl_session *caller, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);
bool kl_acts_for_user(struct kl_slice acts_for, struct kl_slice user);
/* EXECUTE AS USER: system -> anyone, dba -> dba service user, service -> user in acts_for, user -> self. */
enum kl_rc kl_auth_may_act_as(struct kl_slice actor, enum kl_role actor_role, struct kl_slice acts_for,
    struct kl_slice target, enum kl_role target_role, struct kl_err *err);

#endif

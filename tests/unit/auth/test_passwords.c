/* Tests the password policy, password hashing, and the inputs that verification must reject. */
#include "helper.h"

#include <crypt.h>

static void check(const struct kl_password_policy *p, const char *password, const char *text) {
    struct kl_err err = {0};
    enum kl_rc rc = kl_password_check(p, kl_slice_str(password), &err);
    assert_int_equal(rc, text ? KL_E_INVALID_INPUT : KL_OK);
    if (text) {
        assert_string_equal(err.msg, text);
    }
}

/* Checks the policy's rules on length, common passwords and complexity, and the error message of each. */
static void policy(void **state) {
    struct kl_password_policy p = {.min_len = 8, .max_len = 1024, .bcrypt_cost = 4};
    char p72[73], p73[74];
    memset(p72, 'x', 72);
    p72[0] = 'y';
    p72[72] = 0;
    memset(p73, 'x', 73);
    p73[73] = 0;
    check(&p, "", "password is too short (minimum 8 characters)");
    check(&p, "1234567", "password is too short (minimum 8 characters)");
    check(&p, "tr0ub4do", NULL);
    check(&p, p72, NULL);
    check(&p, p73, "password is too long (maximum 72 bytes)");
    check(&p, "SCRAM-SHA-256$4096:c2FsdA==$a2V5:a2V5", "password is already hashed");
    check(&p, "password", "password is too common");
    check(&p, "PassWord", "password is too common");
    check(&p, "12345678", "password is too common");
    check(&p, "SecureKey123!", NULL);
    assert_int_equal(kl_password_check(&p, kl_slice("abc\0defghi", 10), NULL), KL_E_INVALID_INPUT);
    p.max_len = 10;
    check(&p, "elevenbytes", "password is too long (maximum 10 bytes)");
    p.max_len = 72;
    p.complexity = true;
    const char *missing =
        "password must contain an uppercase letter, a lowercase letter, a digit and a special character";
    check(&p, "securekey123!", missing);
    check(&p, "SECUREKEY123!", missing);
    check(&p, "SecureKeyyyy!", missing);
    check(&p, "SecureKey1234", missing);
    check(&p, "SecureKey123!", NULL);
}

/* Checks that a hash verifies only the exact password, and that hashing rejects invalid passwords and costs. */
static void hash_and_verify(void **state) {
    char hash[KL_PASSWORD_HASH_MAX], other[KL_PASSWORD_HASH_MAX];
    char p72[72], p71[72];
    memset(p72, 'x', 72);
    memcpy(p71, p72, 72);
    p71[71] = 'z';
    OK(kl_password_hash(4, KL_S("SecureKey123!"), hash, &world.err));
    OK(kl_password_hash(4, KL_S("SecureKey123!"), other, &world.err));
    assert_int_equal(strncmp(hash, "$2b$04$", 7), 0);
    assert_string_not_equal(hash, other); /* each hash has its own salt */
    struct kl_slice h = kl_slice_str(hash);
    assert_true(kl_password_verify(h, KL_S("SecureKey123!"), 4));
    assert_true(kl_password_verify(kl_slice_str(other), KL_S("SecureKey123!"), 4));
    assert_false(kl_password_verify(h, KL_S("SecureKey123"), 4));
    assert_false(kl_password_verify(h, KL_S("SecureKey123!!"), 4));
    assert_false(kl_password_verify(h, KL_S("securekey123!"), 4));
    assert_false(kl_password_verify(h, KL_SLICE_NONE, 4));
    assert_false(kl_password_verify(h, kl_slice("SecureKey123!\0x", 15), 4));
    OK(kl_password_hash(4, kl_slice(p72, 72), hash, &world.err));
    assert_true(kl_password_verify(kl_slice_str(hash), kl_slice(p72, 72), 4));
    assert_false(kl_password_verify(kl_slice_str(hash), kl_slice(p71, 72), 4)); /* the 72nd byte is significant */
    char p73[73];
    memset(p73, 'x', 73);
    /* a login ignores the 73rd byte, but a new password cannot have one */
    assert_true(kl_password_verify(kl_slice_str(hash), kl_slice(p73, 73), 4));
    assert_int_equal(kl_password_hash(4, kl_slice(p73, 73), hash, &world.err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_password_hash(4, kl_slice("a\0b", 3), hash, &world.err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_password_hash(3, KL_S("x"), hash, &world.err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_password_hash(31, KL_S("x"), hash, &world.err), KL_E_INVALID_INPUT);
    OK(kl_password_hash(4, KL_SLICE_NONE, hash, &world.err));
    assert_true(kl_password_verify(kl_slice_str(hash), KL_SLICE_NONE, 4));
}

/* Checks verification against a test vector from another bcrypt implementation. */
static void known_hash(void **state) {
    assert_true(
        kl_password_verify(KL_S("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"), KL_S("U*U"), 4));
    assert_false(
        kl_password_verify(KL_S("$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"), KL_S("U*V"), 4));
}

static void invalid_hash_matches_no_password(void **state) {
    static const char *const bad[] = {"", "plain", "$2b$04$",
        "$2b$31$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW",
        "$2x$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW",
        "$1$05$$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOe",
        "************************************************************", "*0", "*1"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        assert_false(kl_password_verify(kl_slice_str(bad[i]), KL_SLICE_NONE, 4));
        assert_false(kl_password_verify(kl_slice_str(bad[i]), KL_S("U*U"), 4));
    }
}

static thread_local uint64_t bcrypt_rounds;

typeof(crypt_r) __real_crypt_r, __wrap_crypt_r;

/* Counts the rounds of each hash, to which its duration is proportional. The setting begins with "$2b$COST$". */
char *__wrap_crypt_r(const char *password, const char *setting, struct crypt_data *data) {
    char *hash = __real_crypt_r(password, setting, data);
    if (hash != nullptr && hash[0] == '$') {
        bcrypt_rounds += UINT64_C(1) << atoi(setting + 4);
    }
    return hash;
}

static uint64_t rounds_of_failed_login(struct kl_slice hash, int cost) {
    bcrypt_rounds = 0;
    assert_false(kl_password_verify(hash, KL_S("y"), cost));
    return bcrypt_rounds;
}

/* Checks that a failed login needs as much work for an account without a password as for an account with one. */
static void missing_hash_takes_as_long_as_a_real_one(void **state) {
    char hash[KL_PASSWORD_HASH_MAX];
    OK(kl_password_hash(8, KL_S("x"), hash, &world.err));
    assert_int_equal(rounds_of_failed_login(kl_slice_str(hash), 8), 1 << 8);
    assert_int_equal(rounds_of_failed_login(KL_SLICE_NONE, 8), 1 << 8);
}

/* Checks that a wrong password for a cheap hash needs the work of the configured cost, which is 32 times its own. */
static void cheap_hash_fails_as_slowly_as_a_missing_one(void **state) {
    char hash[KL_PASSWORD_HASH_MAX];
    OK(kl_password_hash(4, KL_S("x"), hash, &world.err));
    assert_int_equal(rounds_of_failed_login(kl_slice_head(kl_slice_str(hash), 60), 9), 1 << 9);
    assert_int_equal(rounds_of_failed_login(KL_SLICE_NONE, 9), 1 << 9);
}

/* Checks the examples of RFC 4013, and passwords that PostgreSQL uses unchanged because SASLprep rejects them. */
static void verifiers_apply_saslprep(void **state) {
    static const struct {
        const char *stored, *given;
        bool same;
    } cases[] = {
        {"I\u00adX", "IX", true}, {"\u2168", "IX", true}, {"\u00aa", "a", true}, {"a\u00a0b", "a b", true},
        /* contains a character that SASLprep prohibits */
        {"e\u0301", "\u00e9", true}, {"user", "USER", false}, {"\u00aa\a", "a\a", false},
        {"\u00aa\U0001f600", "a\U0001f600", false}, /* contains a character that is unassigned in Unicode 3.2 */
        {"\u0627\u00a01", "\u0627 1", false}, /* right-to-left text that ends in a digit, which SASLprep rejects */
        {"\u00aa\xff", "a\xff", false},       /* not valid UTF-8 */
        {"\u00ad", "\u00ad\u00ad", false},    /* the password is empty after SASLprep's character mapping */
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        char hash[KL_PASSWORD_HASH_MAX] = "";
        kl_scram_add(kl_slice_str(cases[i].stored), hash);
        assert_int_equal(kl_scram_is_outdated(kl_slice_str(hash), kl_slice_str(cases[i].given)), !cases[i].same);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {CASE(policy), CASE(hash_and_verify), CASE(known_hash),
        CASE(invalid_hash_matches_no_password), CASE(missing_hash_takes_as_long_as_a_real_one),
        CASE(cheap_hash_fails_as_slowly_as_a_missing_one), CASE(verifiers_apply_saslprep)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Tests connections between cluster nodes: the handshake and its errors, message encoding, large entries that are sent
 * in parts, slow peers, and reconnecting. Each node is a set of links with its own event loop. All nodes run in this
 * process and connect over loopback. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../listener.h"
#include "../wait.h"
#include "raft/link.h"

#include <openssl/x509.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/* ---- keys and greetings ---- */

/* Exchanges the plaintext greeting that selects the TLS key, from `from` to `to`, and checks that both sides reach the
 * same result and key. Returns that result, and stores each side's error. */
static enum kl_rc greet(const struct kl__keys *from, const struct kl__keys *to, struct kl_err *ret_acceptor_err,
    struct kl_err *ret_dialer_err) {
    struct kl_buf greeting = {0}, reply = {0};
    const struct kl__key *a = NULL, *b = NULL;
    kl__greeting_put(&greeting, from);
    assert_int_equal(greeting.len, KL__GREETING_BYTES);
    enum kl_rc rc = kl__greeting_reply(to, kl_buf_view(&greeting), &reply, &b, ret_acceptor_err);
    assert_int_equal(reply.len, KL__GREETING_REPLY_BYTES);
    assert_int_equal(kl__greeting_read_reply(from, kl_buf_view(&reply), &a, ret_dialer_err), rc);
    if (rc == KL_OK) {
        assert_memory_equal(a->bytes, b->bytes, KL__KEY_BYTES);
    }
    kl_buf_deinit(&greeting);
    kl_buf_deinit(&reply);
    return rc;
}

/* Checks that the plaintext greeting before TLS selects a shared key, even during secret rotation, or reports the
 * mismatch to both sides. */
static void the_greeting_selects_a_key_or_reports_the_mismatch(void **state) {
    struct kl__keys one, same, other_secret, other_cluster, rotated;
    struct kl_err a, b;
    kl__keys_init(&one, "prod", KL_S("secret"), KL_SLICE_NONE);
    kl__keys_init(&same, "prod", KL_S("secret"), KL_SLICE_NONE);
    kl__keys_init(&other_secret, "prod", KL_S("Secret"), KL_SLICE_NONE);
    kl__keys_init(&other_cluster, "test", KL_S("secret"), KL_SLICE_NONE);
    kl__keys_init(&rotated, "prod", KL_S("newer"), KL_S("secret"));
    assert_int_equal(greet(&one, &same, &a, &b), KL_OK);
    assert_int_equal(greet(&one, &rotated, &a, &b), KL_OK);
    assert_int_equal(greet(&rotated, &one, &a, &b), KL_OK);
    assert_int_equal(greet(&one, &other_secret, &a, &b), KL_E_PERMISSION_DENIED);
    assert_non_null(strstr(a.msg, "different secret"));
    assert_non_null(strstr(b.msg, "different secret"));
    assert_int_equal(greet(&other_cluster, &rotated, &a, &b), KL_E_PERMISSION_DENIED);
    assert_non_null(strstr(a.msg, "different cluster.cluster_id"));
    assert_non_null(strstr(b.msg, "different cluster.cluster_id"));
    assert_memory_not_equal(one.list[0].bytes, other_cluster.list[0].bytes, KL__KEY_BYTES);
}

/* Checks that another protocol version fails on both sides, and that a greeting from another program gets no reply. */
static void other_protocol_versions_and_programs_are_rejected(void **state) {
    struct kl__keys k;
    struct kl_buf greeting = {0}, reply = {0};
    const struct kl__key *key;
    struct kl_err err;
    kl__keys_init(&k, "prod", KL_S("secret"), KL_SLICE_NONE);
    kl__greeting_put(&greeting, &k);
    greeting.data[4]++; /* change the protocol version */
    assert_int_equal(kl__greeting_reply(&k, kl_buf_view(&greeting), &reply, &key, &err), KL_E_UNSUPPORTED);
    assert_int_equal(kl__greeting_read_reply(&k, kl_buf_view(&reply), &key, &err), KL_E_UNSUPPORTED);
    kl_buf_clear(&reply);
    greeting.data[0] = 'G';
    assert_int_equal(kl__greeting_reply(&k, kl_buf_view(&greeting), &reply, &key, &err), KL_E_INVALID_INPUT);
    assert_int_equal(reply.len, 0);
    kl_buf_deinit(&greeting);
    kl_buf_deinit(&reply);
}

/* ---- messages ---- */

static struct kl__entry *make_entry(uint64_t index, uint64_t term, size_t len) {
    struct kl_buf b;
    kl_buf_init(&b, len + 1);
    assert_true(kl_buf_reserve(&b, len));
    for (size_t i = 0; i < len; i += sizeof(uint64_t)) {
        /* use distinct contents, so that reordered parts are detected */
        uint64_t word = i * 31 + index;
        memcpy(b.data + i, &word, KL_MIN(len - i, sizeof word));
    }
    b.len = len;
    struct kl__entry *e = kl__entry_new(KL__ENTRY_COMMAND, (struct kl_position){index, term}, &b);
    kl_buf_deinit(&b);
    return e;
}

static void assert_same_entry(const struct kl__entry *a, const struct kl__entry *b) {
    assert_int_equal(a->type, b->type);
    assert_int_equal(a->shown.at.index, b->shown.at.index);
    assert_int_equal(a->shown.at.term, b->shown.at.term);
    assert_int_equal(a->bytes.len, b->bytes.len);
    assert_true(kl_slice_eq(a->bytes, b->bytes));
}

/* Checks that a message has the same bytes after encoding, decoding and encoding again. Also checks truncated and
 * extended frames. */
static void assert_round_trip(const struct kl__message *m) {
    struct kl_buf body = {0}, again = {0};
    struct kl__arrival a = {0};
    struct kl_err err;
    kl__message_encode(&body, m);
    size_t head = body.len;
    for (unsigned i = 0; m->raft.type == RAFT_APPEND_ENTRIES && i < m->raft.append_entries.n_entries; i++) {
        kl_buf_slice(&body, m->entries[i]->bytes);
    }
    struct kl__frame f = {.type = (uint8_t)(KL__FRAME_RAFT + m->raft.type), .body = kl_buf_view(&body)};
    assert_int_equal(kl__arrival_begin(&a, &f, &err), KL_OK);
    assert_int_equal(a.wanted, 0);
    assert_int_equal(a.message.raft.type, m->raft.type);
    assert_int_equal(a.message.stamp, m->stamp);
    kl__message_encode(&again, &a.message);
    assert_int_equal(again.len, head);
    assert_memory_equal(again.data, body.data, head);
    f.body.len--; /* truncate the frame by one byte */
    assert_true(kl__arrival_begin(&a, &f, &err) != KL_OK || a.wanted == 1);
    kl_buf_u8(&body, 7); /* append an unknown field, as a newer version might */
    f.body = kl_buf_view(&body);
    assert_int_equal(kl__arrival_begin(&a, &f, &err) == KL_OK, m->raft.type != RAFT_APPEND_ENTRIES);
    kl__arrival_end(&a);
    kl_buf_deinit(&body);
    kl_buf_deinit(&again);
}

/* Checks that each type of Raft message round-trips with all its fields. */
static void every_message_keeps_all_its_fields(void **state) {
    struct kl__entry *entries[] = {make_entry(8, 3, 10), make_entry(9, 4, 0), make_entry(10, 4, 1000)};
    struct kl__message append = {.stamp = -5, .entries = entries, .raft = {.type = RAFT_APPEND_ENTRIES}};
    append.raft.append_entries = (struct raft_append_entries){
        .version = 1, .term = 4, .prev_log_index = 7, .prev_log_term = 3, .leader_commit = 6, .n_entries = 3};
    assert_round_trip(&append);
    struct kl__message appended = {.stamp = 77, .raft = {.type = RAFT_APPEND_ENTRIES_RESULT}};
    appended.raft.append_entries_result = (struct raft_append_entries_result){
        .version = 1, .term = 4, .rejected = 9, .last_log_index = 8, .features = 3, .capacity = 500};
    assert_round_trip(&appended);
    struct kl__message vote = {.raft = {.type = RAFT_REQUEST_VOTE}};
    vote.raft.request_vote = (struct raft_request_vote){.version = 2,
        .term = 4,
        .candidate_id = UINT64_MAX,
        .last_log_index = 1,
        .last_log_term = 2,
        .disrupt_leader = true,
        .pre_vote = false};
    assert_round_trip(&vote);
    struct kl__message voted = {.raft = {.type = RAFT_REQUEST_VOTE_RESULT}};
    voted.raft.request_vote_result = (struct raft_request_vote_result){
        .version = 3, .term = 4, .vote_granted = false, .pre_vote = true, .features = 1, .capacity = 2};
    assert_round_trip(&voted);
    struct kl__message snapshot = {.raft = {.type = RAFT_INSTALL_SNAPSHOT}};
    snapshot.raft.install_snapshot =
        (struct raft_install_snapshot){.version = 1, .term = 4, .last_index = 3, .last_term = 2, .conf_index = 1};
    assert_round_trip(&snapshot);
    struct kl__message now = {.raft = {.type = RAFT_TIMEOUT_NOW}};
    now.raft.timeout_now = (struct raft_timeout_now){.version = 1, .term = 4, .last_log_index = 3, .last_log_term = 2};
    assert_round_trip(&now);
    for (size_t i = 0; i < KL_LEN(entries); i++) {
        kl__entry_unref(entries[i]);
    }
}

/* ---- nodes ---- */

struct member {
    struct kl_loop *loop;
    struct kl__links *links;
    struct kl__keys keys;
    struct kl__hello self;
    char address[32];
    const char *refusal; /* reason with which this node rejects every peer's hello frame, or NULL to accept */
    _Atomic unsigned votes, appends, beats; /* numbers of vote requests, appends and heartbeats received */
    _Atomic unsigned appends_at_vote; /* number of appends that had been received when the last vote request arrived */
    _Atomic uint64_t last_index;      /* index of the last entry received */
    _Atomic int64_t beat_stamp;       /* stamp of the last heartbeat received */
    struct kl__entry *expected;       /* if not NULL, the entry that the next append must contain */
    _Atomic bool stuck;
    sem_t unstick;
};

static enum kl_rc on_hello(void *ctx, const struct kl__hello *peer, struct kl_err *err) {
    struct member *m = ctx;
    return m->refusal ? kl_fail(err, KL_E_PERMISSION_DENIED, "%s", m->refusal) : KL_OK;
}

static void on_connected(void *ctx, const struct kl__hello *peer) {}

/* Counts the messages that a member receives, and checks the entry that it expects. */
static void on_message(void *ctx, const struct kl__message *msg) {
    struct member *m = ctx;
    if (msg->raft.type == RAFT_REQUEST_VOTE) {
        m->appends_at_vote = m->appends;
        m->votes++;
    } else if (msg->raft.append_entries.n_entries == 0) {
        m->beat_stamp = msg->stamp;
        m->beats++;
    } else {
        if (m->expected) {
            assert_same_entry(m->expected, msg->entries[0]);
        }
        m->last_index = msg->raft.append_entries.prev_log_index + msg->raft.append_entries.n_entries;
        m->appends++;
    }
}

static void on_frame(void *ctx, uint64_t from, const struct kl__frame *f) {}

static const struct kl__links_ops ops = {on_hello, on_connected, on_message, on_frame, NULL};

/* Initializes nodes 1 and 2 with free ports. The ports are chosen only once, so that a restarted node keeps its
 * address. */
static void assign_ports(struct member *a, struct member *b) {
    int port_a, port_b, fd_a = listener_open(&port_a), fd_b = listener_open(&port_b);
    close(fd_a);
    close(fd_b);
    *a = (struct member){.self.node = 1, .self.id = 1 << 20 | 1};
    *b = (struct member){.self.node = 2, .self.id = 2 << 20 | 2};
    snprintf(a->address, sizeof a->address, "127.0.0.1:%d", port_a);
    snprintf(b->address, sizeof b->address, "127.0.0.1:%d", port_b);
}

static void start(struct member *m, const char *cluster, const char *secret, const struct member *peer) {
    struct kl_err err;
    struct kl__link_peer at = {.node = peer->self.node, .rpc_addr = peer->address};
    m->self.rpc_addr = kl_slice_str(m->address);
    m->loop = kl_loop_new(m->self.node);
    sem_init(&m->unstick, 0, 0);
    kl__keys_init(&m->keys, cluster, kl_slice_str(secret), KL_SLICE_NONE);
    struct kl__links_options o = {
        .loop = m->loop, .keys = &m->keys, .self = &m->self, .peers = &at, .n_peers = 1, .ops = &ops, .ctx = m};
    if (kl__links_new(&o, &m->links, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
    kl__links_start(m->links);
    assert_int_equal(kl_loop_start(m->loop), KL_OK);
}

/* A function call that on_loop() runs on a node's event loop and waits for. */
struct call {
    struct kl_task task;
    struct member *m;
    void (*fn)(struct member *m, void *arg);
    void *arg;
    sem_t done;
};

static void run_call(struct kl_task *t) {
    struct call *c = KL_CONTAINER_OF(t, struct call, task);
    c->fn(c->m, c->arg);
    sem_post(&c->done);
}

static void on_loop(struct member *m, void (*fn)(struct member *m, void *arg), void *arg) {
    struct call c = {.task.run = run_call, .m = m, .fn = fn, .arg = arg};
    sem_init(&c.done, 0, 0);
    kl_loop_post(m->loop, &c.task);
    sem_wait(&c.done);
}

static void stop_links(struct member *m, void *arg) { kl__links_stop(m->links); }

static void stop(struct member *m) {
    on_loop(m, stop_links, NULL);
    kl_loop_free(m->loop);
    kl__links_free(m->links);
}

struct state_query {
    uint16_t node;
    struct kl__link_state state;
};

static void read_link_state(struct member *m, void *arg) {
    struct state_query *q = arg;
    kl__links_state(m->links, q->node, &q->state);
}

static struct kl__link_state state_of(struct member *m, const struct member *peer) {
    struct state_query q = {.node = peer->self.node};
    on_loop(m, read_link_state, &q);
    return q.state;
}

static void send_vote(struct member *m, void *to) {
    struct kl__message msg = {.raft = {.type = RAFT_REQUEST_VOTE, .server_id = ((struct member *)to)->self.id}};
    msg.raft.request_vote.version = 2;
    kl__links_send(m->links, &msg);
}

static void send_entry(struct kl__links *links, const struct member *to, struct kl__entry *e) {
    struct kl__message msg = {.entries = &e, .raft = {.type = RAFT_APPEND_ENTRIES, .server_id = to->self.id}};
    msg.raft.append_entries =
        (struct raft_append_entries){.version = 1, .term = 1, .prev_log_index = e->shown.at.index - 1, .n_entries = 1};
    kl__links_send(links, &msg);
}

static void exchange_votes(struct member *a, struct member *b) {
    unsigned at_a = a->votes, at_b = b->votes;
    WAIT_FOR(state_of(a, b).connected && state_of(b, a).connected);
    on_loop(a, send_vote, b);
    on_loop(b, send_vote, a);
    WAIT_FOR(a->votes > at_a && b->votes > at_b);
}

/* Checks that two nodes connect, and reconnect after either of them restarts. */
static void nodes_connect_and_reconnect_after_a_restart(void **state) {
    struct member a, b;
    assign_ports(&a, &b);
    start(&b, "prod", "secret", &a);
    start(&a, "prod", "secret", &b);
    exchange_votes(&a, &b);
    assert_int_equal(state_of(&a, &b).id, b.self.id);
    stop(&b);
    WAIT_FOR(!state_of(&a, &b).connected);
    assert_true(state_of(&a, &b).problem[0] != 0);
    start(&b, "prod", "secret", &a);
    exchange_votes(&a, &b);
    stop(&a); /* now restart the node that initiates the connection */
    start(&a, "prod", "secret", &b);
    exchange_votes(&a, &b);
    assert_string_equal(state_of(&a, &b).problem, "");
    stop(&a);
    stop(&b);
}

#define BEAT_STAMP 42

/* Sends the entry that the peer expects, followed by a heartbeat and a vote request. */
static void send_large_and_vote(struct member *m, void *arg) {
    struct member *to = arg;
    struct kl__message beat = {.stamp = BEAT_STAMP, .raft = {.type = RAFT_APPEND_ENTRIES, .server_id = to->self.id}};
    beat.raft.append_entries = (struct raft_append_entries){.version = 1, .term = 1};
    send_entry(m->links, to, to->expected);
    kl__links_send(m->links, &beat);
    send_vote(m, to);
}

/* Checks that a vote request and heartbeats overtake a 30 MiB entry that is still being sent. */
static void large_entries_do_not_delay_votes_or_heartbeats(void **state) {
    struct member a, b;
    assign_ports(&a, &b);
    start(&a, "prod", "secret", &b);
    start(&b, "prod", "secret", &a);
    WAIT_FOR(state_of(&a, &b).connected);
    b.expected = make_entry(1, 1, 30 << 20);
    on_loop(&a, send_large_and_vote, &b);
    WAIT_FOR(b.appends == 1);
    assert_int_equal(b.votes, 1);
    assert_int_equal(b.appends_at_vote, 0);
    assert_true(b.beats >= 100);
    assert_int_equal(b.beat_stamp, BEAT_STAMP);
    kl__entry_unref(b.expected);
    b.expected = make_entry(2, 1, 100);
    on_loop(&a, send_large_and_vote, &b);
    WAIT_FOR(b.appends == 2);
    kl__entry_unref(b.expected);
    stop(&a);
    stop(&b);
}

static void block_loop(struct kl_task *t) {
    struct call *c = KL_CONTAINER_OF(t, struct call, task);
    c->m->stuck = true;
    sem_wait(&c->m->unstick);
}

#define MANY 100
static void send_many(struct member *m, void *arg) {
    struct {
        struct member *to;
        struct kl__entry **entries;
    } *many = arg;
    for (int i = 0; i < MANY; i++) {
        send_entry(m->links, many->to, many->entries[i]);
    }
}

/* Checks that the sender queues a bounded number of entries for a blocked peer, and that the link recovers
 * afterwards. */
static void a_slow_peer_holds_little_memory(void **state) {
    struct member a, b;
    struct kl__entry *entries[MANY];
    unsigned held = 0;
    for (unsigned i = 0; i < MANY; i++) {
        entries[i] = make_entry(i + 1, 1, 1 << 20);
    }
    assign_ports(&a, &b);
    start(&a, "prod", "secret", &b);
    start(&b, "prod", "secret", &a);
    WAIT_FOR(state_of(&a, &b).connected);
    struct call c = {.task.run = block_loop, .m = &b};
    kl_loop_post(b.loop, &c.task);
    WAIT_FOR(b.stuck);
    struct {
        struct member *to;
        struct kl__entry **entries;
    } many = {&b, entries};
    on_loop(&a, send_many, &many);
    for (unsigned i = 0; i < MANY; i++) {
        held += atomic_load(&entries[i]->refs) > 1;
    }
    assert_true(held > 0 && held <= 64);
    sem_post(&b.unstick);
    exchange_votes(&a, &b);
    WAIT_FOR(b.appends >= held);
    for (unsigned i = 0; i < MANY; i++) {
        kl__entry_unref(entries[i]);
    }
    stop(&a);
    stop(&b);
}

/* Checks that a peer with another secret or cluster id, or one that rejects the hello frame of the handshake, stays
 * disconnected, and that the reason is reported. */
static void mismatched_peers_are_rejected_with_a_reason(void **state) {
    static const struct {
        const char *cluster, *secret, *refusal, *at_a, *at_b;
    } cases[] = {
        {"prod", "other", NULL, "different secret", "different secret"},
        {"test", "secret", NULL, "different cluster.cluster_id", NULL},
        {"prod", "secret", "test reason", "the peer rejected the connection: test reason", "test reason"},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct member a, b;
        assign_ports(&a, &b);
        b.refusal = cases[i].refusal;
        start(&a, "prod", "secret", &b);
        start(&b, cases[i].cluster, cases[i].secret, &a);
        WAIT_FOR(strstr(state_of(&a, &b).problem, cases[i].at_a));
        WAIT_FOR(!cases[i].at_b || strstr(state_of(&b, &a).problem, cases[i].at_b));
        /* node a accepts the hello frame of node b, and counts as connected until it reads b's rejection */
        WAIT_FOR(!state_of(&a, &b).connected);
        assert_false(state_of(&b, &a).connected);
        stop(&a);
        stop(&b);
    }
}

static void nodes_connect_if_only_one_has_the_right_address(void **state) {
    /* a wrong address for node 2, with no listener */
    struct member a, b, elsewhere = {.self.node = 2, .address = "127.0.0.1:1"};
    assign_ports(&a, &b);
    assert_int_equal(b.self.node, elsewhere.self.node);
    start(&a, "prod", "secret", &elsewhere);
    start(&b, "prod", "secret", &a);
    WAIT_FOR(state_of(&a, &b).connected && state_of(&b, &a).connected);
    stop(&a);
    stop(&b);
}

/* ---- an impostor that speaks the protocol, but has a certificate instead of the cluster secret ---- */

struct impostor {
    int fd, port;
    pthread_t thread;
    bool was_trusted;
};

static SSL_CTX *new_tls_context_with_certificate(void) {
    SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *x = X509_new();
    ASN1_INTEGER_set(X509_get_serialNumber(x), 1);
    X509_gmtime_adj(X509_getm_notBefore(x), 0);
    X509_gmtime_adj(X509_getm_notAfter(x), 3600);
    X509_set_pubkey(x, key);
    KL_ASSERT(X509_sign(x, key, EVP_sha256()) > 0);
    KL_ASSERT(SSL_CTX_use_certificate(ctx, x) == 1 && SSL_CTX_use_PrivateKey(ctx, key) == 1);
    X509_free(x);
    EVP_PKEY_free(key);
    return ctx;
}

/* Impersonates a peer on its own thread: accepts one plaintext greeting, tries a TLS handshake with a certificate
 * instead of the cluster secret, and records whether the node sent any data. */
static void *run_impostor(void *arg) {
    struct impostor *i = arg;
    struct kl__keys keys;
    struct kl_buf reply = {0};
    const struct kl__key *key;
    char greeting[KL__GREETING_BYTES];
    int fd = accept(i->fd, NULL, NULL);
    KL_ASSERT(recv(fd, greeting, sizeof greeting, MSG_WAITALL) == sizeof greeting);
    /* the real secret is used only to produce a successful reply to the greeting */
    kl__keys_init(&keys, "prod", KL_S("secret"), KL_SLICE_NONE);
    KL_ASSERT(kl__greeting_reply(&keys, kl_slice(greeting, sizeof greeting), &reply, &key, NULL) == KL_OK);
    KL_ASSERT(send(fd, reply.data, reply.len, 0) == (ssize_t)reply.len);
    SSL_CTX *ctx = new_tls_context_with_certificate();
    SSL *ssl = SSL_new(ctx);
    SSL_set_fd(ssl, fd);
    i->was_trusted = SSL_accept(ssl) == 1 && SSL_read(ssl, greeting, sizeof greeting) > 0;
    SSL_free(ssl);
    SSL_CTX_free(ctx);
    close(fd);
    kl_buf_deinit(&reply);
    return NULL;
}

static void a_certificate_cannot_replace_the_secret(void **state) {
    struct impostor i = {0};
    struct member a, b;
    i.fd = listener_open(&i.port);
    assert_int_equal(kl_thread_start(&i.thread, run_impostor, &i), 0);
    assign_ports(&a, &b);
    snprintf(b.address, sizeof b.address, "127.0.0.1:%d", i.port);
    start(&a, "prod", "secret", &b);
    pthread_join(i.thread, NULL);
    assert_false(i.was_trusted);
    WAIT_FOR(strstr(state_of(&a, &b).problem, "did not authenticate with the cluster secret"));
    stop(&a);
    close(i.fd);
}

static void a_dropped_connection_is_reestablished(void **state) {
    struct member a, b;
    assign_ports(&a, &b);
    start(&a, "prod", "secret", &b);
    start(&b, "prod", "secret", &a);
    exchange_votes(&a, &b);
    kl_fault_set("cluster.link.cut:1");
    on_loop(&a, send_vote, &b);
    WAIT_FOR(strstr(state_of(&b, &a).problem, "fault point cluster.link.cut") || b.votes > 1);
    kl_fault_set(NULL);
    exchange_votes(&a, &b);
    stop(&a);
    stop(&b);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_greeting_selects_a_key_or_reports_the_mismatch),
        cmocka_unit_test(other_protocol_versions_and_programs_are_rejected),
        cmocka_unit_test(every_message_keeps_all_its_fields),
        cmocka_unit_test(nodes_connect_and_reconnect_after_a_restart),
        cmocka_unit_test(large_entries_do_not_delay_votes_or_heartbeats),
        cmocka_unit_test(a_slow_peer_holds_little_memory),
        cmocka_unit_test(mismatched_peers_are_rejected_with_a_reason),
        cmocka_unit_test(nodes_connect_if_only_one_has_the_right_address),
        cmocka_unit_test(a_certificate_cannot_replace_the_secret),
        cmocka_unit_test(a_dropped_connection_is_reestablished),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

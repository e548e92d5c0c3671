/* A command starts in group 0, and is sent on if it fails with KL_E_WRONG_GROUP before it has had an effect. Ordinary
 * requests to another group are repeated after a failure. Therefore, only an empty request that finds the leader is
 * sent that way, and the command itself is sent to that node once. "s" is a string with a length prefix.
 *
 *     request    empty, or: job varint | s account | s SQL
 *     response   the leader's node id as a varint, or: s result | error (kl_err_encode) */
#include "engine/scheduled_command.h"
#include "base/err_codec.h"
#include "catalog/tag_map.h"
#include "request/marks.h"
#include "request/migration/migration.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>

#define REMOTE_NS (KL_US_PER_HOUR * 1000) /* a last resort; the other group applies the usual timeouts */

struct kl_slice kl__command_reason(int64_t job, char out[KL__COMMAND_REASON_BYTES]) {
    snprintf(out, KL__COMMAND_REASON_BYTES, "cron job %lld", (long long)job);
    return kl_slice_str(out);
}

/* ---- in this group ---- */

struct execution {
    struct kl_sink sink;
    struct kl_exec exec;
    struct kl__scheduled_command *command;
};

static void note_rows(struct kl_sink *sink, uint64_t n) {
    struct kl__scheduled_command *c = KL_CONTAINER_OF(sink, struct execution, sink)->command;
    snprintf(c->result, sizeof(c->result), "%llu row%s", (unsigned long long)n, n == 1 ? "" : "s");
}

static void note_tag(struct kl_sink *sink, uint64_t n, struct kl_slice message) {
    struct execution *x = KL_CONTAINER_OF(sink, struct execution, sink);
    struct kl_buf tag = {0};
    kl_engine_command_tag(&x->exec, n, &tag);
    snprintf(x->command->result, sizeof(x->command->result), "%.*s", KL_FMT(kl_buf_view(&tag)));
    kl_buf_deinit(&tag);
    x->exec.result = (struct kl_result_fields){0};
}

static bool starts_with_word(struct kl_slice statement, const char *word) {
    struct kl_lexer lexer;
    struct kl_tok first;
    kl_sql__scan_init(&lexer, statement);
    kl_sql__scan(&lexer, &first);
    return kl_slice_ieq_str(first.text, word);
}

/* Builds the text of the request. As in a query message of PostgreSQL, several statements form one transaction, unless
 * they begin their own. Leading SET statements stay outside, because a transaction cannot contain them. */
static enum kl_rc build_text(struct kl_slice sql, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_stmt_text *all;
    size_t n, first = 0;
    KL_TRY(kl_sql_split(sql, arena, &all, &n, err));
    while (first < n && starts_with_word(all[first].text, "set")) {
        first++;
    }
    bool needs_block = n - first > 1;
    for (size_t i = first; i < n; i++) {
        needs_block &= !starts_with_word(all[i].text, "begin") && !starts_with_word(all[i].text, "start");
    }

    const size_t at = needs_block ? (size_t)(all[first].text.ptr - sql.ptr) : 0;
    *ret = kl_slice_str(kl_arena_printf(arena, "%.*s%s%.*s\n%s" KL__SCHEDULED_MARKER, KL_FMT(kl_slice_head(sql, at)),
        needs_block ? "BEGIN; " : "", KL_FMT(kl_slice_from(sql, at)), needs_block ? "; COMMIT " : ""));
    return KL_OK;
}

/* Runs the command. Returns KL_E_WRONG_GROUP only if it has had no effect. */
static enum kl_rc run_here(struct kl__request_runner *runner, struct kl__scheduled_command *c, struct kl_err *err) {
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    kl_arena_init(&arena, 0);
    char reason[KL__COMMAND_REASON_BYTES];
    struct kl_exec_part part = {0};
    struct execution x = {.sink = kl__discarding_sink(), .command = c, .exec = {.parts = &part, .n_parts = 1}};
    x.sink.end = note_rows;
    x.sink.message = note_tag;
    x.exec.sink = &x.sink;
    x.exec.has_caller_session = true;

    struct kl_session *s = &x.exec.session;
    *s = (struct kl_session){.user = c->user, .ns = KL_S("default"), .reason = kl__command_reason(c->job, reason)};
    s->request_id = s->reason;
    KL_TRY(kl__session_of_account(runner->engine_loop->engine, s, &arena, err));
    KL_TRY(build_text(c->sql, &arena, &part.sql, err));

    enum kl_rc rc = kl__request_runner_commit(runner, &x.exec, err);
    if (rc == KL_E_WRONG_GROUP && x.exec.statement > 0) {
        kl_fail(err, KL_E_EXEC, "statement %zu of the command needs another Raft group than the earlier ones",
            x.exec.statement + 1);
        kl_err_hint(err, "The earlier statements are committed. Schedule the others as a separate job.");
        return KL_E_EXEC;
    }
    return rc;
}

/* ---- in another group ---- */

enum kl_rc kl__command_receive(struct kl_engine *e, struct kl_slice request, struct kl__scheduled_command *ret,
    struct kl_buf *response, struct kl_err *err) {
    KL_TRY(kl__wait_until_current(e, true, err));
    if (request.len == 0) {
        kl_buf_varint(response, e->options.server_info.node_id);
        return KL_E_UNCHANGED;
    }

    struct kl_reader r;
    kl_reader_init(&r, request);
    *ret = (struct kl__scheduled_command){.job = (int64_t)kl_read_varint(&r)};
    ret->user = kl_read_lstr(&r);
    ret->sql = kl_read_lstr(&r);
    return kl__check_read(&r, err);
}

void kl__command_serve(struct kl__request_runner *runner, struct kl__scheduled_command *c, struct kl_buf *response) {
    struct kl_err err = {0};
    enum kl_rc rc = run_here(runner, c, &err);
    kl_buf_lstr(response, kl_slice_str(c->result));
    kl_err_encode(&err, rc, response);
}

static enum kl_rc find_leader(struct kl_engine *e, uint16_t group, struct kl__group_node *ret, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf response = {0};
    const struct kl__group_request search = {.group = group, .name = KL__COMMAND_SERVICE "/", .body = KL_S("")};
    KL_TRY(kl__request_from_group(e, &search, &response, err));

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&response));
    if (kl__group_of_node(e, (uint16_t)kl_read_varint(&r), ret) != group) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the address of the leader of group %u is not known", group);
    }
    return KL_OK;
}

/* Sends the command to the leader of another group once, and returns its outcome. */
static enum kl_rc run_in_group(
    const struct kl__request_runner *runner, uint16_t group, struct kl__scheduled_command *c, struct kl_err *err) {
    struct kl_engine *e = runner->engine_loop->engine;
    struct kl__group_node leader;
    KL_TRY(find_leader(e, group, &leader, err));

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {0}, response = {0};
    kl_buf_varint(&body, (uint64_t)c->job);
    kl_buf_lstr(&body, c->user);
    kl_buf_lstr(&body, c->sql);
    const struct kl_deadline until = {kl_clock_mono_ns() + REMOTE_NS, runner->stop};
    const struct kl_peer_request request = {.node = leader.id,
        .address = leader.rpc_addr,
        .name = KL__COMMAND_SERVICE "/",
        .body = kl_buf_view(&body),
        .until = &until};
    if (kl_peer_call(e->cluster, &request, &response, err) != KL_OK) {
        kl_err_prefix(err, "the outcome of the command in group %u is unknown", group);
        return KL_E_COMMIT_UNKNOWN;
    }

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&response));
    const struct kl_slice result = kl_read_lstr(&r);
    snprintf(c->result, sizeof(c->result), "%.*s", KL_FMT(result));
    enum kl_rc rc = kl_err_decode(&r, err);
    KL_TRY(kl__check_read(&r, err));
    return rc;
}

/* Returns true if the rows of some users must not reach this group's disks. */
static bool lacks_a_placement(struct kl_engine *e) {
    const struct kl_tag_map *map = kl_tag_map();
    for (size_t i = 0; i < map->n_placements; i++) {
        if (!kl__group_matches(e, kl__own_group(e), &map->placements[i])) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__command_run(struct kl__request_runner *runner, struct kl__scheduled_command *c, struct kl_err *err) {
    struct kl_engine *e = runner->engine_loop->engine;
    enum kl_rc rc = run_here(runner, c, err);

    /* A shard that is being moved has no home for a moment, so the attempts are paced and limited. */
    for (int64_t since_ms = 0; rc == KL_E_WRONG_GROUP && !*runner->stop;) {
        const uint16_t group = (uint16_t)err->argument;
        KL_TRY(kl__wait_for_move(e, &since_ms, err));
        rc = group == kl__own_group(e) ? run_here(runner, c, err) : run_in_group(runner, group, c, err);
    }

    /* This group records the error. Wherever the command ran, it may have read the rows of all users. */
    if (rc != KL_OK && kl_rc_http_status(rc) < 500 && lacks_a_placement(e)) {
        const struct kl_err cause = *err;
        kl_fail_state(err, rc, cause.state, "error %s, whose message may quote a placed user's rows",
            kl_err_sqlstate(&cause, rc));
    }
    return rc;
}

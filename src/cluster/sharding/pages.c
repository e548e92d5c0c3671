/* The responses are in a list under e->sharding->lock. */
#include "cluster/sharding/pages.h"

#include <stdlib.h>

#define PAGE_BYTES ((size_t)8 << 20)
#define IDLE_MS 5000 /* a receiver that requests no page for this long has given up */

struct kl__paged_response {
    struct kl__paged_response *next;
    uint64_t id;
    uint16_t group;
    int64_t used_ms;
    struct kl_buf bytes;
};

static struct kl_slice page_at(const struct kl_buf *bytes, size_t offset) {
    return kl_slice_head(kl_slice_from(kl_buf_view(bytes), offset), KL_MIN(bytes->len - offset, PAGE_BYTES));
}

static void put_back(struct kl_engine *e, struct kl__paged_response *x) {
    x->used_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&e->sharding->lock);
    x->next = e->sharding->layer->paged;
    e->sharding->layer->paged = x;
    pthread_mutex_unlock(&e->sharding->lock);
}

/* Removes a response from the list, so that it can be copied without the lock. Returns NULL if it is not there. */
static struct kl__paged_response *take(struct kl_engine *e, uint16_t group, uint64_t id) {
    pthread_mutex_lock(&e->sharding->lock);
    struct kl__paged_response **at = &e->sharding->layer->paged;
    while (*at != NULL && ((*at)->id != id || (*at)->group != group)) {
        at = &(*at)->next;
    }
    struct kl__paged_response *x = *at;
    if (x != NULL) {
        *at = x->next;
    }
    pthread_mutex_unlock(&e->sharding->lock);
    return x;
}

static void free_response(struct kl__paged_response *x) {
    kl_buf_deinit(&x->bytes);
    free(x);
}

void kl__pages_send(struct kl__sharding_call *call, struct kl_buf *bytes) {
    uint64_t id = kl_random_u64();
    kl_buf_le64(call->response, id);
    kl_buf_le64(call->response, bytes->len);
    kl_buf_slice(call->response, page_at(bytes, 0));
    if (bytes->len <= PAGE_BYTES) {
        kl_buf_deinit(bytes);
    } else {
        struct kl__paged_response *x = kl_xmalloc(sizeof(*x));
        *x = (struct kl__paged_response){.id = id, .group = call->group, .bytes = *bytes};
        put_back(call->engine, x);
    }
    *bytes = (struct kl_buf){0};
}

enum kl_rc kl__serve_page(struct kl__sharding_call *call, struct kl_err *err) {
    uint64_t id = kl_read_le64(&call->body), offset = kl_read_le64(&call->body);
    KL_TRY(kl__check_read(&call->body, err));
    struct kl__paged_response *x = take(call->engine, call->group, id);
    if (x == NULL) {
        return kl_fail(
            err, KL_E_NOT_FOUND, "group %u has discarded the rest of its response", kl__own_group(call->engine));
    }

    offset = KL_MIN(offset, (uint64_t)x->bytes.len);
    const struct kl_slice page = page_at(&x->bytes, offset);
    kl_buf_slice(call->response, page);
    if (offset + page.len == x->bytes.len) {
        free_response(x);
    } else {
        put_back(call->engine, x);
    }
    return KL_OK;
}

enum kl_rc kl__pages_receive(
    struct kl_engine *e, uint16_t group, struct kl_reader *response, struct kl_buf *ret, struct kl_err *err) {
    uint64_t id = kl_read_le64(response), total = kl_read_le64(response);
    response->failed |= total > 2 * (uint64_t)e->options.stream_max_bytes + KL_PEER_BODY_MAX;
    KL_TRY(kl__check_read(response, err));
    kl_buf_deinit(ret);
    kl_buf_init(ret, KL__PAGED_BYTES_MAX);
    kl_buf_append(ret, response->ptr, (size_t)(response->end - response->ptr));

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf buffer = {.limit = KL_PEER_BODY_MAX};
    while (ret->len < total && !ret->failed) {
        char bytes[24];
        struct kl_buf body = kl_buf_on(bytes, sizeof(bytes));
        kl_buf_le64(&body, id);
        kl_buf_le64(&body, ret->len);
        struct kl_reader page;
        KL_TRY(kl__sharding_call(
            e, (struct kl__group_request){group, "groups/page", kl_buf_view(&body), 0}, &buffer, &page, err));
        page.failed |= page.ptr == page.end;
        KL_TRY(kl__check_read(&page, err));
        kl_buf_append(ret, page.ptr, (size_t)(page.end - page.ptr));
    }
    return ret->failed ? kl_fail_memory(err) : KL_OK;
}

void kl__pages_sweep(struct kl_engine *e) {
    struct kl__paged_response *abandoned = NULL;
    pthread_mutex_lock(&e->sharding->lock);
    for (struct kl__paged_response **at = &e->sharding->layer->paged, *x; (x = *at) != NULL;) {
        if (!e->stopping && kl_clock_mono_ms() - x->used_ms < IDLE_MS) {
            at = &x->next;
            continue;
        }
        *at = x->next;
        x->next = abandoned;
        abandoned = x;
    }
    pthread_mutex_unlock(&e->sharding->lock);

    for (struct kl__paged_response *next; abandoned != NULL; abandoned = next) {
        next = abandoned->next;
        free_response(abandoned);
    }
}

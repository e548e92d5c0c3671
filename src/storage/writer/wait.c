/* Lets one thread wait for a signal from another; see struct kl__wait in writer.h. */
#include "os/waits.h"
#include "storage/writer/writer.h"

void kl__wait_init(struct kl__wait *w) {
    w->done = false;
    pthread_mutex_init(&w->lock, NULL);
    pthread_cond_init(&w->cond, NULL);
}

void kl__wait_done(struct kl__wait *w) {
    pthread_mutex_lock(&w->lock);
    w->done = true;
    pthread_cond_signal(&w->cond);
    pthread_mutex_unlock(&w->lock);
}

void kl__wait_for(struct kl__wait *w) {
    KL_ASSERT_MAY_WAIT();
    pthread_mutex_lock(&w->lock);
    while (!w->done) {
        pthread_cond_wait(&w->cond, &w->lock);
    }
    w->done = false;
    pthread_mutex_unlock(&w->lock);
}

void kl__wait_deinit(struct kl__wait *w) {
    pthread_mutex_destroy(&w->lock);
    pthread_cond_destroy(&w->cond);
}

/* Opens a database, subscribes to a table, and prints the event that an INSERT causes. */
#include <kalamdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void run(kalam *db, const char *request) {
    char *response;
    if (kalam_exec(db, NULL, request, &response) != KALAM_OK) {
        fprintf(stderr, "%s\n", response);
        exit(1);
    }
    kalam_free(response);
}

/* Writes a row once the subscription is active, and stops at the next event. */
static int on_event(void *db, const char *json) {
    if (strstr(json, "\"type\":\"subscription_ack\"") != NULL) {
        run(db, "{\"sql\": \"INSERT INTO notes (body) VALUES ($1)\", \"params\": [\"Hello\"]}");
        return 0;
    }
    puts(json);
    return 1;
}

int main(void) {
    kalam *db;
    char *error;
    if (kalam_open("notes-data", "logging.level = 'warn'", &db, &error) != KALAM_OK) {
        fprintf(stderr, "%s\n", error);
        kalam_free(error);
        return 1;
    }
    run(db, "{\"sql\": \"CREATE USER TABLE IF NOT EXISTS notes (id BIGSERIAL PRIMARY KEY, body TEXT)\"}");
    int result = kalam_subscribe(db, NULL, "{\"id\": \"notes\", \"sql\": \"SELECT * FROM notes\"}", on_event, db);
    kalam_close(db);
    return result;
}

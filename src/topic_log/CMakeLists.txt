kl_library(topic_log DEPS sql catalog kv types base LIBS xxhash)

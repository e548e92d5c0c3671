kl_library(catalog DEPS commit kv types base LIBS)

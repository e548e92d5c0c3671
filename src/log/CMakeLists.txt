kl_library(log DEPS cluster store types base LIBS xxhash)

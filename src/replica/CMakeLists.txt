kl_library(replica DEPS admin)

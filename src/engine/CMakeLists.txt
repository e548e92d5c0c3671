kl_library(engine DEPS cluster)

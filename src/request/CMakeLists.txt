kl_library(request DEPS system)

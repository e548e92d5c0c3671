kl_library(connector DEPS topic auth catalog store blob web os base LIBS OpenSSL::Crypto xxhash)

kl_library(oidc DEPS auth fetch os base LIBS OpenSSL::Crypto)

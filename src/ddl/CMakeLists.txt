kl_library(ddl DEPS request oidc)

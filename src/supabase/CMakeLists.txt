kl_library(supabase DEPS sql catalog types base)

kl_library(supabase DEPS sql auth file_column catalog types base)

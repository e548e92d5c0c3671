# Completes the options that `--help` lists.
complete -F _longopt kalam kalamdb kalamdb-server

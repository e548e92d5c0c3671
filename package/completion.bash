# Options as `--help` lists them.
complete -F _longopt kalam kalamdb kalamdb-server

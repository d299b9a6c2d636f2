# Print a line to each stream at every SSH login, as many people's machines do. bash reads this.
# scp and sftp would not work with the first line, so people leave it out for them.
if [ -n "${SSH_CONNECTION-}" ]; then
  case ${BASH_EXECUTION_STRING-} in
    *sftp-server* | "scp "*) ;;
    *) echo "Welcome to this machine" ;;
  esac
  echo "warning: setlocale: LC_ALL: cannot change locale" >&2
fi

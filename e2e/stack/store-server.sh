#!/usr/bin/env bash
# store-server.sh KIND PORT: runs a server for backups on a port of the loopback interface: gofakes3 or moto (S3), azurite
# (Azure). Its data are deleted when it ends.
# store-server.sh --bucket KIND PORT [NAME]: creates the bucket `backups` there as soon as it answers; azurite takes a name.
# store-server.sh --install KIND...: only installs them into the cache; moto comes from PyPI, azurite from npm.
# shellcheck source=e2e/stack/lib.sh
source "$(dirname "$0")/lib.sh"

moto=5.2.7
azurite=3.38.0
azure_sdk=12.34.0

python_server() { # FOLDER
  python3 -m venv "$1" && "$1/bin/pip" install --quiet --disable-pip-version-check "moto[server]==$moto" >&2
}

node_server() { # FOLDER
  (cd "$1" && npm install --silent --no-fund --no-audit "azurite@$azurite" "@azure/storage-blob@$azure_sdk") >&2
}

folder_of() { # KIND -> the folder with the server, made if need be
  case $1 in
    gofakes3) "$stack/build.sh" gofakes3 ;;
    moto)
      have python3 || die "moto needs python3"
      local name
      name=moto-$moto-$(python_tag)
      keep "$name" python_server
      printf '%s/%s\n' "$(cache_dir)" "$name"
      ;;
    azurite)
      have npm || die "azurite needs npm"
      keep "azurite-$azurite" node_server
      printf '%s/azurite-%s\n' "$(cache_dir)" "$azurite"
      ;;
    *) die "no server is called $1: gofakes3, moto, azurite" ;;
  esac
}

case $1 in
  --install)
    shift
    for kind in "$@"; do folder_of "$kind"; done
    ;;
  --bucket)
    folder=$(folder_of "$2")
    case $2 in
      gofakes3) ;; # it makes its own
      moto) curl --silent --fail --retry 100 --retry-connrefused --retry-delay 1 -X PUT "http://127.0.0.1:$3/backups" ;;
      azurite)
        # shellcheck disable=SC2016 # JavaScript
        cd "$folder" && PORT=$3 NAME=${4:-backups} node -e '
          const { BlobServiceClient } = require("@azure/storage-blob");
          const key = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
          const at = `http://127.0.0.1:${process.env.PORT}/devstoreaccount1`;
          BlobServiceClient.fromConnectionString(
            `DefaultEndpointsProtocol=http;AccountName=devstoreaccount1;AccountKey=${key};BlobEndpoint=${at};`,
          ).getContainerClient(process.env.NAME).createIfNotExists().then(() => {}, (e) => { console.error(e.message); process.exit(1); });'
        ;;
    esac
    ;;
  gofakes3)
    exec "$(folder_of gofakes3)/gofakes3" -quiet -backend memory -initialbucket backups -host "127.0.0.1:$2"
    ;;
  moto)
    # A virtual environment does not work after its move into the cache; the module does.
    folder=$(folder_of moto)
    exec env PYTHONPATH="$(echo "$folder"/lib/python3*/site-packages)" python3 -m moto.server -H 127.0.0.1 -p "$2"
    ;;
  azurite)
    folder=$(folder_of azurite)
    exec node "$folder/node_modules/azurite/dist/src/blob/main.js" --silent --skipApiVersionCheck --inMemoryPersistence \
      --disableTelemetry --blobHost 127.0.0.1 --blobPort "$2"
    ;;
esac

#!/bin/sh
# Fail before the installation if the base image has something that seal.sh does not remove.
exec sh "$(dirname "$0")/verify.sh" --base-image

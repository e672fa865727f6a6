# The image for every node of the lab, built by `make images`. It contains only the static binary.
# It runs as root, because the lab's routers change routes and packet filters. The release image,
# which `.ci/release` builds, runs as an unprivileged user.
FROM scratch
COPY bin/tidegate /tidegate
ENTRYPOINT ["/tidegate"]

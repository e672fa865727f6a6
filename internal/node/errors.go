package node

import "errors"

// ErrTLS is wrapped by errors about certificates, keys and their directories.
var ErrTLS = errors.New("certificates are not usable")

// ErrSecret is wrapped by errors about missing or unusable secrets.
var ErrSecret = errors.New("secret is not usable")

// ErrPeersFile is wrapped by the error of a node without data that cannot write its peers file.
var ErrPeersFile = errors.New("this node has no data, and cannot tell whether it had peers")

// ErrAlreadyRan is returned if Run is called more than once.
var ErrAlreadyRan = errors.New("node has already run")

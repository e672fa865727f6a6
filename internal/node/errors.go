package node

import "errors"

// ErrTLS is wrapped by errors about certificates, keys and their directories.
var ErrTLS = errors.New("certificates are not usable")

// ErrSecret is wrapped by errors about missing or unusable secrets.
var ErrSecret = errors.New("secret is not usable")

// ErrAlreadyRan is returned if Run is called more than once.
var ErrAlreadyRan = errors.New("node has already run")

package flow

import "errors"

// ErrDamaged is wrapped by errors about a stored file that cannot be decoded. Retrying does not
// help, but queries for other periods are not affected.
var ErrDamaged = errors.New("damaged flow file")

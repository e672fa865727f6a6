package flow

import "errors"

// ErrDamaged is wrapped by errors about a stored flow file that cannot be decoded. Retrying the
// query does not help, but queries for periods that the file does not cover still work.
var ErrDamaged = errors.New("damaged flow file")

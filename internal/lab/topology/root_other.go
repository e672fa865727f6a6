//go:build !linux

package topology

import "errors"

func missingRequirements() []string { return []string{"Linux"} }

func (*Node) mountRoot() error { return errors.New("per-node mounts require Linux") }

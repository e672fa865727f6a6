//go:build !linux

package topology

import "errors"

func absent() []string { return []string{"Linux"} }

func (*Node) root() error { return errors.New("mounts of a node's own need Linux") }

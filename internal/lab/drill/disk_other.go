//go:build !linux

package drill

import (
	"errors"
	"os"

	"github.com/tidegate/tidegate/internal/lab/topology"
)

var errLinux = errors.New("drills with packets need Linux; --against a cluster does not")

func disk() error { return errLinux }

func fill(*topology.Node) error { return errLinux }

func empty(*topology.Node) error { return errLinux }

func unread(*os.File) (int, error) { return 0, errLinux }

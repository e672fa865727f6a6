//go:build !linux

package drill

import (
	"errors"
	"os"

	"github.com/tidegate/tidegate/internal/lab/topology"
)

var errLinux = errors.New("drills with real packets require Linux; a drill with --against does not")

func mountDataDisk() error { return errLinux }

func fillDataDisk(*topology.Node) error { return errLinux }

func freeDataDisk(*topology.Node) error { return errLinux }

func unreadPipeBytes(*os.File) (int, error) { return 0, errLinux }

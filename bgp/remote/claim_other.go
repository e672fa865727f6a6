//go:build !linux

package remote

import (
	"context"
	"log/slog"
	"net"
)

// Claim always succeeds on systems other than Linux. There, only the socket in the data directory
// prevents a second speaker from starting.
func Claim(context.Context, string, string, *slog.Logger) (l net.Listener, ended int32, err error) {
	return newIdleListener(), 0, nil
}

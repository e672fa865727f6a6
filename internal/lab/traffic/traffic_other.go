//go:build !linux

package traffic

import (
	"context"
	"errors"
	"io"
	"time"
)

// Send returns an error, because it requires Linux.
func Send(context.Context, Spec, io.Writer) error { return needsLinuxError() }

// Receive returns an error, because it requires Linux.
func Receive(context.Context, Spec, io.Writer) error { return needsLinuxError() }

// Replay returns an error, because it requires Linux.
func Replay(context.Context, Recording, io.Writer) error { return needsLinuxError() }

// Capture returns an error, because it requires Linux.
func Capture(context.Context, []string, func(time.Time, []byte)) error { return needsLinuxError() }

func (Answer) serveHTTPS(context.Context) error { return needsLinuxError() }

func needsLinuxError() error {
	return errors.Join(errors.New("cannot send or capture packets: this requires Linux"), errors.ErrUnsupported)
}

package cli

import (
	"bytes"
	"fmt"
	"io"

	"github.com/tidegate/tidegate/controller"
)

// PrintBackup is like saveBackup, but writes to standard output, and only a verified backup.
func (a *App) PrintBackup(_ string, receive func(io.Writer) error) (*controller.Backup, error) {
	var data bytes.Buffer
	if err := receive(&data); err != nil {
		return nil, err
	}
	b, err := controller.ReadBackup(bytes.NewReader(data.Bytes()))
	if err != nil {
		return nil, err
	}
	if _, err := data.WriteTo(a.Stdout); err != nil {
		return nil, fmt.Errorf("cannot write backup: %w", err)
	}
	return b, nil
}

package client

import (
	"testing"
	"time"
)

// TestMain raises the client's timeout, because on a busy machine a healthy server may take seconds
// to respond.
func TestMain(m *testing.M) {
	initialTimeout = 5 * time.Second
	m.Run()
}

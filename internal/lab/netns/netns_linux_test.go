//go:build root

package netns_test

import (
	"errors"
	"os"
	"os/exec"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
)

// TestRemoveLeftoversWhileNamespacesClose checks that RemoveLeftovers, which a starting lab calls
// to clean up after killed labs, does not fail while another lab creates and closes namespaces.
func TestRemoveLeftoversWhileNamespacesClose(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil || os.Geteuid() != 0 {
		routers.Missing(t, "root", "the Debian package iproute2")
	}
	var others sync.WaitGroup
	defer others.Wait()
	ended := make(chan struct{})
	others.Go(func() {
		defer close(ended)
		for range 30 {
			ns, err := netns.New()
			if err == nil {
				err = ns.Close()
			}
			if err != nil {
				t.Error(err)
				return
			}
		}
	})
	for {
		if err := netns.RemoveLeftovers(); err != nil {
			t.Fatal(errors.Join(errors.New("RemoveLeftovers failed during a concurrent Close"), err))
		}
		select {
		case <-ended:
			return
		default:
		}
	}
}

package qualify_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// kernelPath creates network namespaces for a sender, a router and a receiver, and returns the
// first two. The receiver runs until the test ends.
func kernelPath(t *testing.T) (front, router *netns.Namespace) {
	t.Helper()
	var spaces []*netns.Namespace
	for range 3 {
		ns, err := netns.New()
		must(t, err)
		t.Cleanup(func() { must(t, ns.Close()) })
		spaces = append(spaces, ns)
	}
	qualifytest.Connect(t, spaces[0], spaces[1], spaces[2])
	var receiver *probe.Receiver
	must(t, spaces[2].Do(func() (err error) {
		receiver, err = probe.Listen(qualifytest.Receiver, prefixes)
		return err
	}))
	served := make(chan error)
	go func() { served <- receiver.Serve(t.Context(), func(string) {}) }()
	t.Cleanup(func() { must(t, <-served) })
	return spaces[0], spaces[1]
}

func dial(t *testing.T, front *netns.Namespace, to ...netip.Prefix) (sender *probe.Sender, err error) {
	err = front.Do(func() (err error) {
		sender, err = probe.Dial(t.Context(), qualifytest.Receiver, to)
		return err
	})
	if err == nil {
		t.Cleanup(func() { must(t, sender.Close()) })
	}
	return sender, err
}

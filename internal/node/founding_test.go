package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// blockDirectory puts a file at path, so that not even root can create a directory there.
func blockDirectory(t *testing.T, path string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestNodeRemembersPeersWithoutItsData checks that a node that lists only itself may found a cluster
// until it has had peers, and waits to join from then on, even after the loss of its data directory.
func TestNodeRemembersPeersWithoutItsData(t *testing.T) {
	for _, tt := range []struct{ name, file, peersFile, blocked string }{
		{name: "configured", file: "etc/node.yaml", peersFile: "elsewhere/joined"},
		{name: "by default", file: "etc/node.yaml"},
		{name: "the config directory is not writable", file: "etc/node.yaml", blocked: "etc/peers"},
		{name: "the config file is in the data directory", file: "data/node.yaml"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			cfg := Config{
				File: filepath.Join(dir, tt.file), Node: "n1", DataDir: filepath.Join(dir, "data"),
				Cluster: Cluster{Name: "lab", Members: []Member{{ID: "n1"}}, PeersFile: strict.ResolvePath(dir, tt.peersFile)},
			}
			if tt.blocked != "" {
				blockDirectory(t, filepath.Join(dir, tt.blocked))
			}
			if err := cfg.checkMayFound(); err != nil || cfg.waitsToJoin() {
				t.Errorf("before the node had peers: checkMayFound() = %v, waitsToJoin() = %t; want nil and false", err, cfg.waitsToJoin())
			}
			if err := errors.Join(cfg.createPeersFile(), os.RemoveAll(cfg.DataDir)); err != nil {
				t.Fatal(err)
			}
			if !cfg.waitsToJoin() {
				t.Error("waitsToJoin() = false after the node had peers, want true")
			}
			if cfg.Node = "n2"; tt.peersFile == "" && cfg.waitsToJoin() {
				t.Error("waitsToJoin() = true for another node in the same directory, want false")
			}
		})
	}
}

// TestNodeThatCannotRecordPeersFoundsNoCluster checks that a node refuses to found a cluster alone
// if the absence of a peers file proves nothing.
func TestNodeThatCannotRecordPeersFoundsNoCluster(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{File: filepath.Join(dir, "node.yaml"), Node: "n1", DataDir: filepath.Join(dir, "data"), Cluster: Cluster{Members: []Member{{ID: "n1"}}}}
	blockDirectory(t, filepath.Join(dir, "peers"))
	blockDirectory(t, filepath.Join(dir, "data-peers"))
	if err := cfg.checkMayFound(); !errors.Is(err, ErrPeersFile) {
		t.Errorf("checkMayFound() = %v, want ErrPeersFile", err)
	}
	cfg.Cluster.Members = append(cfg.Cluster.Members, Member{ID: "n2"})
	if err := cfg.checkMayFound(); err != nil {
		t.Errorf("checkMayFound() = %v for a node that can ask its peers, want nil", err)
	}
}

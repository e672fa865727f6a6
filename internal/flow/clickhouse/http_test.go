package clickhouse

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestErrorsOmitPasswordInURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	_, _, err := New(Config{URL: server.URL + "/?password=hunter2"}).loadTables(t.Context())
	if err == nil || !strings.Contains(err.Error(), server.URL) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("loadTables() = %v, want an error with the server and without the password", err)
	}
}

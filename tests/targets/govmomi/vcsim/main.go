// vcsim simulates a vCenter with a cluster of three hosts and two datastores on 127.0.0.1:443.
// It prints a line when it is ready.
package main

import (
	"crypto/tls"
	"fmt"
	"log"
	"net/url"

	"github.com/vmware/govmomi/simulator"
)

func main() {
	model := simulator.VPX()
	model.Datastore = 2
	if err := model.Create(); err != nil {
		log.Fatal(err)
	}
	model.Service.TLS = new(tls.Config)
	model.Service.Listen = &url.URL{Host: "127.0.0.1:443"}
	fmt.Println(model.Service.NewServer().URL)
	serveGuest(model)
}

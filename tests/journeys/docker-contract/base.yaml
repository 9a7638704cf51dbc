services: {base: {environment: {EXTENDED: "yes"}}}

// If the service has keys, the document shows kinds only to a key. The page keeps it in memory only.
function show(key) {
  SwaggerUIBundle({
    url: '/openapi.yaml', dom_id: '#api', deepLinking: true, persistAuthorization: false,
    validatorUrl: null, // it would send the document's address to a service of others
    requestInterceptor: (request) => {
      if (key && request.loadSpec) request.headers.Authorization = 'Bearer ' + key;
      return request;
    },
  });
}

const ask = document.getElementById('ask');
ask.addEventListener('submit', (event) => {
  event.preventDefault();
  show(document.getElementById('key').value);
});
fetch('/openapi.yaml').then(async (answer) => {
  const isRefused = answer.status === 401;
  ask.hidden = !isRefused && !/^security:/m.test(await answer.text());
  if (!isRefused) show('');
});

FROM shop-base
RUN cp /version /copy
